//! Overlapping reads and commands on slow disks and links, while hosts lose power and votes move.

use crate::liveness::random::{draw_shape, operate};
use crate::liveness::supervise;
use devts::Result;
use devts::sim::{Faults, Run, Shared, Sim, seeds};
use devts_fixtures::SECOND;
use devts_fixtures::disks::SYNC_BYTES;
use devts_fixtures::store::recovery::must_recover;
use devts_fixtures::store::trail::{Trail, pipeline};
use devts_store::{Check, Store, StoreHandle};
use futures_util::future::{join, join_all};
use std::time::Duration;

/// The reads and the commands of a burst.
const BURST: u32 = 8;

/// Starts a read after each `gap`, without waiting for the earlier ones. Returns how many have succeeded.
async fn read(run: &Run<Store<Trail>>, gap: Duration) -> usize {
    let Some(store) = run.pick().map(|node| StoreHandle::from(node).within(SECOND)) else { return 0 };
    let read = async |index| {
        run.sleep(gap * index).await;
        store.read(|_| ()).await
    };
    join_all((0..2 * BURST).map(read)).await.iter().flatten().count()
}

/// Writes at one node while it reads at another.
async fn client(run: Run<Store<Trail>>, served: Shared<usize>) -> Result {
    while !run.is_over() {
        let gap = Duration::from_millis(1 + run.below(20));
        let writer = run.below(run.len() as u64) as usize;
        let (_, reads) = join(pipeline(&run, writer, BURST, gap), read(&run, gap)).await;
        served.with(|served| *served += reads);
        run.sleep(Duration::from_millis(run.below(1000))).await;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn reads_are_linearizable_on_slow_disks() {
    let served = Shared::<usize>::default();
    seeds(12).check(|sim: &mut Sim<Store<Trail>>| {
        let shape = draw_shape(sim);
        let check = Check::<Trail>::default();
        let recorder = check.clone();
        let variation = sim.random();
        let run = sim.joining(shape.nodes(), move |place| {
            let choice = (variation >> (2 * place.node())).wrapping_add(place.start()) % 4;
            place.disk().set_speed(Some(SYNC_BYTES * 1000 / [1, 5, 15, 40][choice as usize]));
            shape.join(place, |store| store.check(&recorder))
        });
        supervise(run.cluster());
        sim.always("the trail is linearizable", move || check.verdict());
        sim.faults(Faults::all().every(SECOND).most_down(shape.nodes()));
        sim.lasting(8 * SECOND);
        for _ in 0..2 {
            let served = served.clone();
            sim.workload(move |run| client(run, served));
        }
        sim.workload(operate);
        must_recover(sim);
    });
    assert!(served.get() > 100, "too little coverage: only {} reads have succeeded", served.get());
}
