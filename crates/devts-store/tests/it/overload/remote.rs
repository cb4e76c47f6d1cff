//! The calls of a `RemoteStore`, of which a node of the store accepts only a limited number at once.

use super::assert_survives_rush;
use super::disk_machine::{CAPACITY, start};
use crate::disk_machine::leader;
use bytes::Bytes;
use devts::sim::{Fault, Machine};
use devts::toolkit::to_cbor;
use devts::{Process, Result};
use devts_fixtures::SECOND;
use devts_fixtures::disks::set_sync_time;
use devts_fixtures::load::{Outcome, offer};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::ledger::COSTLY;
use devts_fixtures::store::workload::remote_outcome;
use devts_store::{RemoteStore, StoreError, status};
use futures_util::future::{join, join_all, try_join_all};
use std::cell::RefCell;
use std::collections::BTreeMap;

pub(crate) async fn connect(host: &Machine) -> Result<RemoteStore> {
    let process = Process::new("n1:4000,n2:4000,n3:4000").with_runtime(host.clone());
    RemoteStore::connect(&process, "raft-store/ledger").await
}

pub(crate) async fn add_costly(store: &RemoteStore) -> Outcome {
    remote_outcome(store.apply("ledger", to_cbor(&Bytes::from(COSTLY)).unwrap().into()).await)
}

fn check(clients: usize, factor: u32) {
    with_hosts(1, async |world, hosts| {
        start(world, &hosts[..3]).await?;
        let connect = async |index| connect(&world.machine(&format!("client{index}"))).await;
        let stores = try_join_all((0..clients).map(connect)).await?;
        let add = async |number: usize| add_costly(&stores[number % clients]).await;
        let meanwhile = async {
            world.sleep(25 * SECOND).await;
            let statuses = status(stores[0].cluster()).await;
            assert_eq!(statuses.iter().filter(|(_, status)| status.is_ok()).count(), 3);
        };
        join(assert_survives_rush(world, CAPACITY, factor, add), meanwhile).await;
        Ok(())
    });
}

#[test]
fn excess_of_one_client_is_refused() {
    check(1, 2);
}

/// Each refusal names its node. The slowest replica falls behind in such a rush, and may be the leader.
#[test]
fn rush_neither_moves_a_client_back_and_forth_nor_multiplies_its_calls() {
    for (factor, leader_cost) in [(2, 10), (5, 10), (2, 15)] {
        with_hosts(1, async |world, hosts| {
            let nodes = start(world, &hosts[..3]).await?;
            let leader = leader(world, &nodes).await;
            nodes[leader].set_cost(&hosts[leader], leader_cost);
            let store = connect(&world.machine("client")).await?;
            // The bytes in flight to each node, summed over the moments at which a call was refused.
            let in_flight = RefCell::new(BTreeMap::<_, usize>::new());
            let add = async |_| {
                let result = store.apply("ledger", to_cbor(&Bytes::from(COSTLY)).unwrap().into()).await;
                if result == Err(StoreError::Busy) {
                    for peer in store.cluster().stats().await.unwrap().peers {
                        *in_flight.borrow_mut().entry(peer.node).or_default() += peer.calls;
                    }
                }
                remote_outcome(result)
            };
            let calls = offer(world, &[(factor * CAPACITY, 60)], add).await.0.len() as u64;
            let in_flight = in_flight.into_inner();
            let total: usize = in_flight.values().sum();
            // The other nodes get only the requests for their status.
            let used = in_flight.values().filter(|bytes| **bytes > total / 1000).count();
            assert_eq!(used, 1, "at {factor} times, with a cost of {leader_cost}: {in_flight:?}");
            let sent = store.cluster().counted().engine.calls_sent;
            // Each second, the client asks three nodes for their status.
            assert!(sent <= calls + 3 * 80, "{sent} requests for {calls} calls");
            Ok(())
        });
    }
}

/// The former leader keeps serving, and no call takes as long as a second.
#[test]
fn client_follows_the_leadership_away_from_a_slow_disk() {
    with_hosts(1, async |world, hosts| {
        let nodes = start(world, &hosts[..3]).await?;
        let store = connect(&world.machine("client")).await?;
        assert_eq!(add_costly(&store).await, Outcome::Served);
        set_sync_time(&hosts[leader(world, &nodes).await], 100);
        let command = to_cbor(&Bytes::from("cheap"))?;
        let add = async |_| remote_outcome(store.apply("ledger", command.clone().into()).await);
        let slowest = offer(world, &[(5, 30)], add).await.slowest_from(20);
        assert!(slowest < SECOND / 20, "{slowest:?}");
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn excess_is_refused_whatever_the_rush() {
    check(1, 10);
    check(8, 2);
    check(8, 10);
}

#[test]
fn burst_completes_and_leaves_a_leader_that_has_frozen() {
    with_hosts(2, async |world, hosts| {
        let nodes = start(world, &hosts[..3]).await?;
        let store = connect(&hosts[3]).await?;
        try_join_all((0..2000).map(|_| store.get("key"))).await?;

        world.apply(&Fault::pause(hosts[leader(world, &nodes).await].id(), 60 * SECOND))?;
        let writes = join_all((0..500).map(|_| store.write("key", None, None))).await;
        // Only the writes that were sent to the frozen node are lost.
        assert!(writes.iter().filter(|write| write.is_err()).count() <= 256);
        Ok(())
    });
}
