//! Helpers for stores with zones and non-voters, and a test of both under random faults and deployments.

use devts::rt::Runtime;
use devts::sim::{self, Faults, Run, Shared, Sim, World, seeds};
use devts::{Builder, NodeId, Result};
use devts_fixtures::SECOND;
use devts_fixtures::store::recovery::must_recover;
use devts_fixtures::store::trail::{Trail, pipeline};
use devts_store::{Check, Machine, Status, Store, StoreHandle, status};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// In place of a zone, this stands for a non-voter.
pub(crate) const NEVER: &str = "never";

/// Sets the zone of a node, unless `place` is empty or [`NEVER`].
pub(crate) fn placed<M: Machine>(node: Builder<Store<M>>, place: &str) -> Builder<Store<M>> {
    match place {
        "" => node,
        NEVER => node.vote(false),
        zone => node.zone(zone),
    }
}

/// Starts a node of a store with this many voters, in the directory `directory`.
pub(crate) async fn start_with<M: Machine>(
    host: &sim::Machine,
    place: &str,
    voters: usize,
    directory: &str,
) -> Result<StoreHandle<M>> {
    let store = Store::on(Runtime::disk(host, directory.as_ref())?).machine::<M>();
    let node = devts::join("n1:4000,n2:4000,n3:4000,n4:4000,n5:4000", store).expect(voters).bind(4000);
    Ok(placed(node, place).runtime(host.clone()).await?.into())
}

/// Starts a store with three voters, with one node for each place.
pub(crate) async fn start_all<M: Machine>(
    hosts: &[sim::Machine],
    places: &[&str],
) -> Result<Vec<StoreHandle<M>>> {
    let nodes = hosts.iter().zip(places).map(|(host, place)| start_with(host, place, 3, "store"));
    join_all(nodes).await.into_iter().collect()
}

/// Adds hosts until there are `count`.
pub(crate) fn more_hosts(world: &World, hosts: &[sim::Machine], count: usize) -> Vec<sim::Machine> {
    let added = (hosts.len()..count).map(|index| world.machine(&format!("n{}", index + 1)));
    hosts.iter().cloned().chain(added).collect()
}

pub(crate) async fn own_status<M: Machine>(store: &StoreHandle<M>) -> Status {
    store.local_status().await.unwrap()
}

/// Returns the indexes of the nodes that are voters.
pub(crate) async fn voters<M: Machine>(stores: &[StoreHandle<M>]) -> Vec<usize> {
    let statuses = join_all(stores.iter().map(own_status)).await;
    (0..stores.len()).filter(|index| statuses[*index].votes).collect()
}

const PLACES: [&str; 6] = [NEVER, "a", "a", "b", "c", "c"];

/// What the feeds have reported: the leader of each term.
type Leaders = Shared<BTreeMap<u64, NodeId>>;

/// Restarts nodes gracefully and moves the leadership, at random.
async fn operate(run: Run<Store<Trail>>, moves: Shared<usize>) -> Result {
    while !run.is_over() {
        run.sleep(Duration::from_millis(run.below(1500))).await;
        let index = run.below(PLACES.len() as u64) as usize;
        let Some(store) = run.node(index).map(StoreHandle::from) else { continue };
        if run.below(6) == 0 && run.down() == 0 {
            _ = store.node().stop().await; // a fault may cost the quorum meanwhile
            run.kill(index);
            run.start(index);
        } else if store.within(3 * SECOND).take_leadership().await.is_ok() {
            assert_ne!(PLACES[index], NEVER);
            moves.with(|moves| *moves += 1);
        }
    }
    Ok(())
}

/// Writes through one node, and checks what it reports about the leader.
async fn use_node(run: Run<Store<Trail>>, index: usize, leaders: Leaders) -> Result {
    while !run.is_over() {
        let gap = Duration::from_millis(1 + run.below(300));
        pipeline(&run, index, 4, gap).await;
        if let Some(leader) = run.node(index).and_then(|node| StoreHandle::from(node).leader()) {
            let first = leaders.with(|leaders| *leaders.entry(leader.term).or_insert(leader.member.id));
            assert_eq!(first, leader.member.id, "two leaders were reported for term {}", leader.term);
            assert!(leader.zone.is_some(), "the non-voter leads");
        }
        run.sleep(2 * gap).await;
    }
    Ok(())
}

/// Checks that the non-voter has no vote. Once the faults are over, waits until each zone has one.
async fn check_voters(run: Run<Store<Trail>>) -> Result {
    loop {
        run.sleep(SECOND).await;
        let Some(node) = run.pick() else { continue };
        let statuses = Vec::from_iter(status(&node).await.into_iter().filter_map(|(_, status)| status.ok()));
        let voters =
            statuses.iter().filter(|status| status.votes).filter_map(|status| status.replica.as_ref());
        assert!(voters.clone().all(|voter| !voter.never_votes), "the non-voter has a vote");
        let zones = BTreeSet::from_iter(voters.map(|voter| &voter.zone));
        let is_spread = |status: &Status| {
            status.leads
                && status.availability.as_ref().is_some_and(|report| report.survives_zone_loss == Some(true))
        };
        if run.is_over() && zones.len() == 3 && statuses.iter().any(is_spread) {
            return Ok(());
        }
    }
}

#[test]
#[ignore = "slow"]
fn non_voters_zones_and_moves_hold_under_random_faults() {
    let moves = Shared::<usize>::default();
    seeds(3).check(|sim: &mut Sim<Store<Trail>>| {
        let check = Check::<Trail>::default();
        let seen = check.clone();
        sim.joining(PLACES.len(), move |place| {
            let store = Store::on(place.runtime().disk("store".as_ref()).unwrap()).machine::<Trail>();
            placed(devts::join(place.seeds(), store.check(&seen)).expect(3), PLACES[place.node()])
        });
        sim.always("the trail is linearizable", move || check.verdict());
        sim.faults(Faults::all());
        must_recover(sim);
        sim.lasting(20 * SECOND);
        let leaders = Leaders::default();
        for index in [0, 1, 4] {
            let leaders = leaders.clone();
            sim.workload(move |run| use_node(run, index, leaders));
        }
        let moves = moves.clone();
        sim.workload(move |run| operate(run, moves));
        sim.workload(check_voters);
    });
    assert!(moves.get() > 0, "too little coverage: the leadership has never moved");
}
