//! Starts the nodes of a simulated store, and finds its leader.

use devts::Builder;
use devts::rt::Runtime;
use devts::sim::{Place, Run};
use devts_store::{Machine, Store, StoreHandle, status};
use std::path::Path;
use std::time::Duration;

pub(crate) fn start(place: &Place) -> Builder<Store> {
    start_in(place, "store")
}

pub(crate) fn start_single_node(place: &Place) -> Builder<Store> {
    start(place).expect(1)
}

pub(crate) fn start_in(place: &Place, directory: &str) -> Builder<Store> {
    let disk = place.runtime().disk(Path::new(directory)).expect("simulated disks always open");
    devts::join(place.seeds(), Store::on(disk)).expect(3)
}

/// Returns a handle to the store on the node with this index.
pub(crate) fn store_on(run: &Run<Store>, at: usize) -> StoreHandle {
    StoreHandle::from(run.node(at).expect("the node is running"))
}

/// Waits for a leader, and returns its node index.
pub(crate) async fn leader<M: Machine>(run: &Run<Store<M>>) -> usize {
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
