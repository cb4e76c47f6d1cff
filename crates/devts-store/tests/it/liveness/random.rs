//! Stores of random shapes, under random faults, graceful stops and moves of the leadership.

use super::{Shape, supervise};
use devts::Result;
use devts::sim::{Faults, Run, Shared, Sim, seeds};
use devts_fixtures::SECOND;
use devts_fixtures::store::recovery::must_recover;
use devts_fixtures::store::trail::{Trail, pipeline};
use devts_store::{Check, Store, StoreHandle};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;

/// Twice as many nodes as voters could found two stores during a partition, which only an operator can
/// resolve. So there are fewer spares than voters, except beside a single voter, which starts first.
pub(crate) fn draw_shape(sim: &mut Sim<Store<Trail>>) -> Shape {
    let mut below = |bound: usize| (sim.random() % bound as u64) as usize;
    let (voters, max_spares) = [(1, 2), (2, 1), (3, 2), (5, 1)][below(4)];
    let bootstrapper = (voters == 1 || below(2) == 0).then(|| below(voters));
    Shape { voters, spares: below(max_spares + 1), non_voters: below(2), bootstrapper }
}

/// Stops a node gracefully, often together with others, and restarts them.
async fn restart_with_others(run: &Run<Store<Trail>>, index: usize) {
    let restart = async |index| {
        let Some(node) = run.node(index) else { return };
        _ = node.stop().await; // a fault may cost the quorum meanwhile
        run.kill(index);
        run.start(index);
    };
    let others = (0..run.below(3)).map(|_| run.below(run.len() as u64) as usize);
    join_all(BTreeSet::from_iter(others.chain([index])).into_iter().map(restart)).await;
}

/// Restarts nodes gracefully and moves the leadership, at random.
pub(crate) async fn operate(run: Run<Store<Trail>>) -> Result {
    while !run.is_over() {
        let index = run.below(run.len() as u64) as usize;
        match run.node(index).map(StoreHandle::from) {
            Some(_) if run.below(3) == 0 => restart_with_others(&run, index).await,
            Some(store) => _ = store.within(3 * SECOND).take_leadership().await,
            None => {}
        }
        run.sleep(Duration::from_millis(run.below(3000))).await;
    }
    Ok(())
}

/// Writes through random nodes, and notes those that have succeeded as a set of bits.
async fn write(run: Run<Store<Trail>>, members: Shared<u32>) -> Result {
    while !run.is_over() {
        let index = run.below(run.len() as u64) as usize;
        let gap = Duration::from_millis(1 + run.below(300));
        if pipeline(&run, index, 3, gap).await > 0 {
            members.with(|members| *members |= 1 << index);
        }
        run.sleep(gap).await;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn store_of_any_shape_recovers_from_random_faults() {
    seeds(12).check(|sim: &mut Sim<Store<Trail>>| {
        let shape = draw_shape(sim);
        let check = Check::<Trail>::default();
        let members = Shared::<u32>::default();
        let variation = sim.random();
        let recorder = check.clone();
        let joined = members.clone();
        let run = sim.joining(shape.nodes(), move |place| {
            let node = shape.join(place, |store| store.check(&recorder));
            // A node that has the store's data can restart with other settings, as during a deployment.
            let is_member = joined.get() & 1 << place.node() != 0;
            match (variation >> (4 * place.node())).wrapping_add(place.start()) % 8 {
                0 if is_member => node.expect(1),
                1 if is_member => node.expect(5),
                2 | 3 => node.zone(["a", "b"][place.node() % 2]),
                _ => node,
            }
        });
        supervise(run.cluster());
        if shape.voters > 1 && sim.random().is_multiple_of(2) {
            sim.cold_start();
        }
        sim.always("the trail is linearizable", move || check.verdict());
        sim.faults(Faults::all().every(2 * SECOND).most_down(shape.nodes()));
        sim.lasting(20 * SECOND);
        sim.workload(move |run| write(run, members));
        sim.workload(operate);
        must_recover(sim);
    });
}
