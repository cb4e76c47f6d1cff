//! Writes to the map, of which a node has only a limited number in flight.

use super::{assert_reports_overload, assert_survives_rush};
use crate::disk_machine::{Instance, leader};
use devts::sim::Fault;
use devts_fixtures::SECOND;
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::workload::outcome;
use devts_store::StoreError;
use futures_util::future::{join, join_all, try_join_all};

#[test]
#[ignore = "slow"]
fn excess_of_writes_is_refused() {
    const VALUE: usize = 100_000;
    const CAPACITY: u32 = 50;
    // Checkpoints and the retained log need the disk too.
    const SPEED: u64 = CAPACITY as u64 * VALUE as u64 * 5 / 4;
    for (offset, factor) in [(0, 2), (1, 10)] {
        with_hosts(1, async |world, hosts| {
            let nodes = Instance::start_all(&hosts[..3]).await?;
            let store = &nodes[(leader(world, &nodes).await + offset) % 3].store;
            hosts.iter().for_each(|host| host.disk().set_speed(Some(SPEED)));
            let term = store.leader().unwrap().term;
            let value = vec![0; VALUE];
            let put = async |_| outcome(store.put("key", &value).await);
            let meanwhile = async {
                world.sleep(25 * SECOND).await;
                assert_reports_overload(store.node()).await;
                store.get("key").await.unwrap();
            };
            join(assert_survives_rush(world, CAPACITY, factor, put), meanwhile).await;
            assert_eq!(store.leader().unwrap().term, term);
            Ok(())
        });
    }
}

#[test]
fn burst_of_writes_completes_and_fails_with_its_cause_without_a_quorum() {
    with_hosts(2, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        let follower = (leader(world, &nodes).await + 1) % 3;
        let put = async |_| nodes[follower].store.put("key", "value").await;
        try_join_all((0..2000).map(put)).await?;

        world.apply(&Fault::isolate(hosts[follower].id(), hosts.len()))?;
        world.sleep(20 * SECOND).await;
        for result in join_all((0..300).map(put)).await {
            assert_eq!(result, Err(StoreError::NoMajority));
        }
        Ok(())
    });
}
