//! Counts the fsyncs and the round trips that a call waits for, in virtual time.

use devts::Result;
use devts::sim::{Fault, Machine, World};
use devts_fixtures::SECOND;
use devts_fixtures::disks::set_sync_time;
use devts_fixtures::load::{Outcome, offer};
use devts_fixtures::store::hosts::{start_among, with_hosts};
use devts_fixtures::store::trail::Trail;
use devts_fixtures::store::workload::outcome;
use devts_store::StoreHandle;
use futures_util::future::{join, try_join_all};
use std::time::Duration;

/// The time of an fsync or of a round trip, beside which all other delays are small.
const SLOW: Duration = Duration::from_millis(100);

/// Starts one voter on each host. The first one leads.
async fn start(world: &World, hosts: &[Machine]) -> Result<Vec<StoreHandle<Trail>>> {
    let start = |host| start_among::<Trail>(host, "n1:4000,n2:4000,n3:4000", hosts.len());
    let stores = try_join_all(hosts.iter().map(start)).await?;
    stores[0].take_leadership().await?;
    world.sleep(2 * SECOND).await;
    Ok(stores)
}

fn slow_down_disks(hosts: &[Machine]) {
    hosts.iter().for_each(|host| set_sync_time(host, SLOW.as_millis() as u64));
}

fn slow_down_links(world: &World, hosts: &[Machine]) {
    for (index, host) in hosts.iter().enumerate() {
        for other in &hosts[..index] {
            world.apply(&Fault::slow(host.id(), other.id(), SLOW / 2)).unwrap();
        }
    }
}

/// Returns the median time of a call, in units of [`SLOW`].
async fn median(world: &World, call: impl AsyncFn(usize) -> Outcome) -> f64 {
    let calls = offer(world, &[(30, 4)], call).await;
    assert_eq!(calls.count(Outcome::Served), calls.0.len());
    let mut times = Vec::from_iter(calls.0.iter().map(|call| call.during.end - call.during.start));
    times.sort();
    times[times.len() / 2].div_duration_f64(SLOW)
}

async fn reads(world: &World, store: &StoreHandle<Trail>) -> f64 {
    median(world, async |_| outcome(store.read(|_| ()).await)).await
}

async fn writes(world: &World, store: &StoreHandle<Trail>) -> f64 {
    let client = world.random();
    median(world, async |number| outcome(store.apply((client, number as u64)).await)).await
}

#[test]
fn read_does_not_wait_for_the_fsyncs_of_other_calls() {
    for voters in [3, 5] {
        with_hosts(1, async |world, hosts| {
            let stores = start(world, &hosts[..voters]).await?;
            slow_down_disks(hosts);
            let both = join(reads(world, &stores[0]), reads(world, &stores[1]));
            let ((at_leader, at_follower), _) = join(both, writes(world, &stores[2])).await;
            assert!(at_leader < 0.1 && at_follower < 0.8, "{at_leader} and {at_follower} fsyncs");
            Ok(())
        });
    }
}

/// It waits for the rest of the running fsync and for its own, on the slowest disk that it needs.
#[test]
fn write_under_load_waits_for_about_two_fsyncs() {
    with_hosts(2, async |world, hosts| {
        let stores = start(world, &hosts[..3]).await?;
        slow_down_disks(hosts);
        for store in &stores[..2] {
            let fsyncs = writes(world, store).await;
            assert!((1.0..2.2).contains(&fsyncs), "{fsyncs} fsyncs");
        }
        Ok(())
    });
}

#[test]
fn follower_reads_in_one_round_trip_only_if_it_and_the_leader_are_a_quorum() {
    for (voters, expected) in [(3, 1.0..1.1), (5, 2.0..2.1)] {
        with_hosts(3, async |world, hosts| {
            let stores = start(world, &hosts[..voters]).await?;
            slow_down_links(world, hosts);
            let round_trips = reads(world, &stores[1]).await;
            assert!(expected.contains(&round_trips), "{round_trips} round trips with {voters} voters");
            Ok(())
        });
    }
}

#[test]
fn follower_writes_in_one_round_trip_only_if_it_and_the_leader_are_a_quorum() {
    for (voters, expected) in [(3, 1.0..1.2), (5, 2.0..2.2)] {
        with_hosts(4, async |world, hosts| {
            let stores = start(world, &hosts[..voters]).await?;
            slow_down_links(world, hosts);
            let commands = writes(world, &stores[1]).await;
            let puts = median(world, async |_| outcome(stores[1].put("key", "value").await)).await;
            assert!(
                expected.contains(&commands) && expected.contains(&puts),
                "{commands} and {puts} round trips"
            );
            Ok(())
        });
    }
}

/// The leader has announced those writes, and so has to include them before it has committed them.
#[test]
fn read_beside_the_writes_of_a_follower_takes_one_round_trip() {
    with_hosts(7, async |world, hosts| {
        let stores = start(world, &hosts[..3]).await?;
        slow_down_links(world, hosts);
        let both = join(reads(world, &stores[0]), reads(world, &stores[1]));
        let ((at_leader, at_follower), _) = join(both, writes(world, &stores[2])).await;
        assert!(at_leader < 1.1 && at_follower < 1.1, "{at_leader} and {at_follower} round trips");
        Ok(())
    });
}

#[test]
fn leader_reads_the_write_that_a_follower_has_committed_first() {
    with_hosts(8, async |world, hosts| {
        let stores = start(world, &hosts[..3]).await?;
        // The third voter confirms reads at once, and its disk keeps it from completing a quorum.
        world.apply(&Fault::slow(hosts[0].id(), hosts[1].id(), SLOW / 2)).unwrap();
        set_sync_time(&hosts[2], 3 * SLOW.as_millis() as u64);
        for reader in [0, 2] {
            let started = world.now();
            let version = stores[1].put("key", "value").await?;
            assert!(world.now() - started < SLOW * 3 / 2);
            assert_eq!(stores[reader].get("key").await?.unwrap().version, version);
        }
        Ok(())
    });
}

/// A new leader refuses batches until it is ready, and the next ones are already on their way by then.
#[test]
fn overlapping_batches_keep_their_order_when_one_is_refused() {
    with_hosts(6, async |world, hosts| {
        let stores = start(world, &hosts[..3]).await?;
        slow_down_links(world, hosts);
        let move_leadership = async {
            for successor in [1, 0, 1] {
                world.sleep(SECOND / 2).await;
                stores[successor].take_leadership().await?;
            }
            Ok(())
        };
        join(writes(world, &stores[2]), move_leadership).await.1
    });
}

/// The commit index of a write to the map would otherwise travel with the next heartbeat.
#[test]
fn follower_reads_a_new_key_without_waiting_for_a_heartbeat() {
    with_hosts(5, async |world, hosts| {
        let stores = start(world, &hosts[..3]).await?;
        let version = stores[0].put("key", "value").await?;
        let before = world.now();
        assert_eq!(stores[1].get("key").await?.unwrap().version, version);
        assert!(world.now() - before < SLOW / 5);
        Ok(())
    });
}
