//! Starts the nodes of a simulated store, and finds its leader.

use devts::Builder;
use devts::rt::Runtime;
use devts::sim::{Place, Run, Shared, Sim};
use devts_store::{Check, Machine, Store, StoreHandle, status};
use std::path::Path;
use std::time::Duration;

pub fn start(place: &Place) -> Builder<Store> {
    start_in(place, "store")
}

pub fn start_single_node(place: &Place) -> Builder<Store> {
    start(place).expect(1)
}

pub fn start_in(place: &Place, directory: &str) -> Builder<Store> {
    let disk = place.runtime().disk(Path::new(directory)).expect("simulated disks always open");
    devts::join(place.seeds(), Store::on(disk)).expect(3)
}

/// Adds nodes of which up to five vote, and fails the run unless their history is linearizable.
pub fn checked<M: Machine>(sim: &mut Sim<Store<M>>, nodes: usize) -> Check<M> {
    let check = Check::<M>::default();
    let recorder = check.clone();
    sim.joining(nodes, move |place| {
        let disk = place.runtime().disk(Path::new("store")).expect("simulated disks always open");
        devts::join(place.seeds(), Store::on(disk).machine::<M>().check(&recorder)).expect(nodes.min(5))
    });
    let verifier = check.clone();
    sim.always("the state machine is linearizable", move || verifier.verdict());
    check
}

/// Adds three nodes, which `start` creates in the given directory. A node whose number in the returned array
/// has changed starts in another directory, as if its disk had been replaced.
pub fn replaceable<M: Machine>(
    sim: &mut Sim<Store<M>>,
    start: impl Fn(&Place, &str) -> Builder<Store<M>> + Send + 'static,
) -> Shared<[u32; 3]> {
    let disks = Shared::<[u32; 3]>::default();
    let used = disks.clone();
    sim.joining(3, move |place| start(place, &format!("store-{}", used.with(|disks| disks[place.node()]))));
    disks
}

/// Returns a handle to the store on the node with this index.
pub fn store_on<M: Machine>(run: &Run<Store<M>>, at: usize) -> StoreHandle<M> {
    StoreHandle::from(run.node(at).expect("the node is running"))
}

/// Waits for a leader, and returns its node index.
pub async fn leader<M: Machine>(run: &Run<Store<M>>) -> usize {
    loop {
        for at in 0..run.len() {
            let Some(node) = run.node(at) else { continue };
            let known = status(&node).await;
            if known
                .into_iter()
                .any(|(id, status)| id == node.id() && status.is_ok_and(|status| status.leads))
            {
                return at;
            }
        }
        run.sleep(Duration::from_millis(100)).await;
    }
}
