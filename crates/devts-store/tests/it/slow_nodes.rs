//! A node that is much slower than its peers gives up its duties, and no other node does.

use crate::disk_machine::{Instance, add_costly, leader};
use devts::Result;
use devts::sim::host::Rng;
use devts::sim::{Fault, Machine, World};
use devts_fixtures::disks::{directory, hang_once, set_sync_time};
use devts_fixtures::load::{Calls, Outcome, offer};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::ledger::Ledger;
use devts_fixtures::{SECOND, logs, slow_link};
use devts_store::{Store, StoreError, StoreHandle, status};
use futures_util::future::{join, select, try_join_all};
use std::pin::pin;

/// Starts three voters and further spares with fsyncs of 2 ms, and returns them with the index of the leader.
pub(crate) async fn start(world: &World, hosts: &[Machine]) -> Result<(Vec<Instance>, usize)> {
    logs::capture();
    hosts.iter().for_each(|host| set_sync_time(host, 2));
    let mut nodes = Instance::start_all(&hosts[..3]).await?;
    let leader = leader(world, &nodes).await;
    nodes.extend(Instance::start_all(&hosts[3..]).await?);
    world.sleep(5 * SECOND).await;
    Ok((nodes, leader))
}

/// Sends ten commands a second to the instances that pass `can_serve`.
pub(crate) async fn balance(world: &World, nodes: &[&Instance], seconds: u32) -> Calls {
    let call = async |number: usize| {
        let serving = Vec::from_iter(nodes.iter().filter(|node| node.process.can_serve().is_ok()));
        add_costly(&serving[number % serving.len()].store).await
    };
    offer(world, &[(10, seconds)], call).await
}

pub(crate) async fn votes(node: &Instance) -> bool {
    let node = node.store.node();
    status(node).await.into_iter().any(|(id, status)| id == node.id() && status.unwrap().votes)
}

#[test]
fn leader_with_a_slow_disk_hands_over() {
    for millis in [30, 200, 3000] {
        with_hosts(1, async |world, hosts| {
            let (nodes, slow) = start(world, &hosts[..3]).await?;
            let others = [&nodes[(slow + 1) % 3], &nodes[(slow + 2) % 3]];
            let before = balance(world, &others, 10).await.slowest_from(0);
            set_sync_time(&hosts[slow], millis);
            let after = balance(world, &others, 60).await.slowest_from(20);
            assert!(after <= 2 * before, "{after:?} instead of {before:?} with fsyncs of {millis} ms");
            assert_eq!(nodes[slow].gauge("devts_store_slow").await, 1);
            assert!(nodes[slow].problem().await.is_some());
            Ok(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn health_gauge_tells_slow_behind_and_failed_replicas_apart() {
    for level in 1..=3 {
        with_hosts(4, async |world, hosts| {
            let (nodes, leader) = start(world, &hosts[..3]).await?;
            let weak = (leader + 1) % 3;
            match level {
                1 => set_sync_time(&hosts[weak], 50),
                2 => nodes[weak].set_cost(&hosts[weak], 63),
                _ => nodes[weak].before("apply", hang_once(&hosts[weak], 200)),
            }
            balance(world, &[&nodes[leader]], 80).await;
            assert_eq!(nodes[weak].gauge("devts_store_slow").await, 1);
            assert_eq!(nodes[weak].gauge("devts_store_health").await, level);
            assert_eq!(nodes[leader].gauge("devts_store_health").await, 0);
            Ok(())
        });
    }
}

/// This is how the `apply` of a `Machine` hangs.
#[test]
fn peers_report_a_replica_whose_turn_hangs_and_give_its_vote_to_a_spare() {
    with_hosts(1, async |world, hosts| {
        let (nodes, leader) = start(world, &hosts[..4]).await?;
        let hang = nodes[(leader + 1) % 3].store.node().call(|_, cx| Box::pin(cx.sleep(200 * SECOND)));
        world.spawn(async move { _ = hang.await });
        balance(world, &[&nodes[leader]], 20).await;
        assert_eq!(nodes[leader].gauge("devts_store_failures_tolerated").await, 0);
        balance(world, &[&nodes[leader]], 45).await;
        assert!(!votes(&nodes[3]).await);
        balance(world, &[&nodes[leader]], 20).await;
        assert!(votes(&nodes[3]).await);
        assert_eq!(nodes[leader].gauge("devts_store_failures_tolerated").await, 1);
        assert_eq!(logs::count("node has failed: `"), 1);
        Ok(())
    });
}

#[test]
fn replica_that_finishes_a_slow_turn_first_does_not_report_its_peers() {
    with_hosts(1, async |world, hosts| {
        let (nodes, _) = start(world, &hosts[..3]).await?;
        for (node, seconds) in nodes.iter().zip([15, 50, 50]) {
            let turn = node.store.node().call(move |_, cx| Box::pin(cx.sleep(seconds * SECOND)));
            world.spawn(async move { _ = turn.await });
        }
        world.sleep(30 * SECOND).await;
        assert_eq!(nodes[0].gauge("devts_store_degraded").await, 0);
        Ok(())
    });
}

/// Such a write ends just before the followers would take the disk for hung, and later ones get more time.
#[test]
fn leader_whose_writes_take_seconds_hands_over_without_waiting_for_many_of_them() {
    for millis in [1600, 2500] {
        with_hosts(1, async |world, hosts| {
            let (nodes, slow) = start(world, &hosts[..3]).await?;
            set_sync_time(&hosts[slow], millis);
            let slowest = balance(world, &[&nodes[(slow + 1) % 3]], 15).await.slowest_from(11);
            assert!(slowest < SECOND, "{slowest:?} with fsyncs of {millis} ms");
            Ok(())
        });
    }
}

/// The leader is too slow for an orderly succession, and always has new entries to send.
#[test]
#[ignore = "slow"]
fn busy_leader_with_a_slow_disk_does_not_defeat_its_successor() {
    for seed in 0..3 {
        with_hosts(seed, async |world, hosts| {
            let (nodes, slow) = start(world, &hosts[..3]).await?;
            let writer = &nodes[(slow + 1) % 3];
            let term = writer.gauge("devts_store_term").await;
            hosts.iter().for_each(|host| set_sync_time(host, 30));
            set_sync_time(&hosts[slow], 300);
            let write = async |_| add_costly(&nodes[slow].store).await;
            offer(world, &[(200, 30)], write).await;
            assert_eq!(writer.gauge("devts_store_term").await, term + 1);
            Ok(())
        });
    }
}

#[test]
fn leader_without_a_state_machine_hands_over_too() {
    with_hosts(2, async |world, hosts| {
        let start = async |host: &Machine| {
            let node = devts::join("n1:4000,n2:4000,n3:4000", Store::on(directory(host, "store"))).expect(3);
            Result::Ok(StoreHandle::from(node.bind(4000).runtime(host.clone()).await?))
        };
        let stores = try_join_all(hosts[..3].iter().map(start)).await?;
        stores[0].take_leadership().await?;
        set_sync_time(&hosts[0], 100);
        for _ in 0..50 {
            stores[1].put("key", "value").await?;
            world.sleep(SECOND / 5).await;
        }
        assert!(!stores[0].leader().unwrap().is_local);
        Ok(())
    });
}

#[test]
fn slow_node_takes_the_leadership_back_only_after_it_has_recovered() {
    with_hosts(3, async |world, hosts| {
        let (nodes, slow) = start(world, &hosts[..3]).await?;
        let term = nodes[slow].gauge("devts_store_term").await;
        let keep_leader = async {
            loop {
                assert!(matches!(nodes[slow].store.take_leadership().await, Ok(()) | Err(StoreError::Busy)));
                world.sleep(SECOND).await;
            }
        };
        let scenario = async {
            let all = Vec::from_iter(&nodes);
            set_sync_time(&hosts[slow], 50);
            balance(world, &all, 120).await.slowest_from(0);
            assert_eq!(nodes[slow].gauge("devts_store_term").await, term + 1);
            assert!(nodes[slow].problem().await.unwrap().contains("much slower"));
            nodes[slow].process.ready().unwrap();
            set_sync_time(&hosts[slow], 2);
            balance(world, &all, 40).await;
        };
        select(pin!(keep_leader), pin!(scenario)).await;
        assert_eq!(nodes[slow].gauge("devts_store_leads").await, 1);
        assert_eq!(logs::count("much slower than those of its peers"), 1);
        Ok(())
    });
}

#[test]
fn follower_whose_machine_cannot_keep_up_leaves_the_load_balancer_and_counts_as_failed() {
    // At ten commands a second, these manage 80 and 95 % of the load.
    for syncs in [63, 53] {
        with_hosts(4, async |world, hosts| {
            let (nodes, leader) = start(world, &hosts[..3]).await?;
            let weak = (leader + 1) % 3;
            nodes[weak].set_cost(&hosts[weak], syncs);
            let calls = balance(world, &Vec::from_iter(&nodes), 180).await;
            let later = Vec::from_iter(calls.0.iter().filter(|call| call.during.start >= 30 * SECOND));
            let failed = later.iter().filter(|call| call.outcome != Outcome::Served).count();
            assert!(failed < later.len() / 100, "{failed} of {} with {syncs}", later.len());
            nodes[weak].assert_cannot_serve("while its peers make progress");
            assert_eq!(logs::count("This instance cannot serve"), 1);
            assert_eq!(nodes[leader].gauge("devts_store_failures_tolerated").await, 0);
            Ok(())
        });
    }
}

#[test]
fn follower_whose_disk_or_link_cannot_keep_up_leaves_the_load_balancer() {
    const ENTRY: usize = 5000;
    for is_link in [false, true] {
        with_hosts(7, async |world, hosts| {
            let (nodes, leader) = start(world, &hosts[..3]).await?;
            let [weak, other] = [1, 2].map(|offset| (leader + offset) % 3);
            // Each sync of the test's machine writes all its entries, which would slow down the others too.
            hosts.iter().for_each(|host| host.disk().set_speed(None));
            let rate = Some(8 * ENTRY as u64);
            match is_link {
                true => world.apply(&slow_link(
                    [hosts[leader].id(), hosts[other].id()],
                    hosts[weak].id(),
                    SECOND / 1000,
                    rate,
                ))?,
                false => hosts[weak].disk().set_speed(rate),
            }
            let write = async |_| {
                nodes[other]
                    .store
                    .apply(vec![0; ENTRY].into())
                    .await
                    .map_or(Outcome::OtherError, |_| Outcome::Served)
            };
            let probe = async {
                world.sleep(30 * SECOND).await;
                for second in 30..90 {
                    let serving = [leader, other, weak].map(|index| nodes[index].process.can_serve().is_ok());
                    assert_eq!(serving, [true, true, false], "after {second} s, link: {is_link}");
                    world.sleep(SECOND).await;
                }
            };
            let (calls, ()) = join(offer(world, &[(10, 90)], write), probe).await;
            assert!(calls.slowest_from(0) < SECOND);
            Ok(())
        });
    }
}

#[test]
fn voter_whose_disk_hangs_or_is_full_loses_its_vote_to_a_spare() {
    for (is_full, seconds) in [(false, 20), (true, 75)] {
        with_hosts(5, async |world, hosts| {
            let (nodes, leader) = start(world, &hosts[..4]).await?;
            let [broken, other] = [1, 2].map(|offset| (leader + offset) % 3);
            match is_full {
                true => hosts[broken].disk().set_capacity(Some(0)),
                false => set_sync_time(&hosts[broken], 1_000_000),
            }
            for _ in 0..4 * seconds {
                nodes[other].store.apply(vec![0; 10_000].into()).await?;
                world.sleep(SECOND / 4).await;
            }
            assert!(votes(&nodes[3]).await, "{is_full}");
            assert_eq!(nodes[other].gauge("devts_store_failures_tolerated").await, 1);
            world.apply(&Fault::power_off(hosts[leader].id()))?;
            world.sleep(5 * SECOND).await;
            nodes[other].store.apply("survived".into()).await?;
            Ok(())
        });
    }
}

/// Makes the next fsync fail, and then every attempt to reopen the store's files.
fn break_disk(host: &Machine) {
    host.disk().fail_next_sync();
    host.disk().set_exhausted(true);
}

#[test]
fn voter_that_cannot_reopen_its_disk_loses_its_vote_to_a_spare() {
    for offset in [0, 1] {
        with_hosts(5, async |world, hosts| {
            let (nodes, leader) = start(world, &hosts[..4]).await?;
            let broken = (leader + offset) % 3;
            let other = (leader + 2) % 3;
            break_disk(&hosts[broken]);
            _ = nodes[other].store.put("key", "value").await;
            world.sleep(5 * SECOND).await;
            nodes[broken].assert_cannot_serve("the store's disk has failed");
            assert_eq!(nodes[other].gauge("devts_store_failures_tolerated").await, 0);
            assert_eq!(nodes[broken].gauge("devts_store_health").await, 2);
            assert!(!votes(&nodes[3]).await, "the error may still pass");

            world.sleep(15 * SECOND).await;
            assert_eq!(nodes[broken].gauge("devts_store_health").await, 3);
            assert!(votes(&nodes[3]).await);
            world.apply(&Fault::power_off(hosts[(leader + 1 - offset) % 3].id()))?;
            world.sleep(5 * SECOND).await;
            nodes[other].store.apply("survived".into()).await?;
            Ok(())
        });
    }
}

#[test]
fn voter_keeps_its_vote_through_disk_errors_that_pass() {
    with_hosts(5, async |world, hosts| {
        let (nodes, leader) = start(world, &hosts[..4]).await?;
        let broken = (leader + 1) % 3;
        for _ in 0..3 {
            break_disk(&hosts[broken]);
            nodes[leader].store.put("key", "value").await?;
            world.sleep(8 * SECOND).await;
            hosts[broken].disk().set_exhausted(false);
            world.sleep(4 * SECOND).await;
            assert_eq!(nodes[leader].gauge("devts_store_failures_tolerated").await, 1);
            assert_eq!(nodes[broken].gauge("devts_store_health").await, 0);
            world.sleep(20 * SECOND).await;
        }
        assert!(votes(&nodes[broken]).await);
        Ok(())
    });
}

#[test]
fn leader_that_only_reports_its_health_keeps_its_duties() {
    with_hosts(8, async |world, hosts| {
        let start = async |host: &Machine| {
            let ledger = Ledger::open(directory(host, "engine"))?;
            Instance::start_configured(host, 3, ledger, |node| node.enforce_health(false)).await
        };
        let nodes = try_join_all(hosts[..3].iter().map(start)).await?;
        let hung = leader(world, &nodes).await;
        let writer = nodes[(hung + 1) % 3].store.within(600 * SECOND);
        nodes[hung].before("apply", hang_once(&hosts[hung], 80));
        let calls = offer(world, &[(2, 75)], async |_| add_costly(&writer).await).await;
        assert!(calls.slowest_from(0) < SECOND / 10);
        assert_eq!(logs::count("because `DEVTS_HEALTH` is `report`"), 2);
        assert!(nodes[hung].problem().await.unwrap().contains("has failed"));
        assert_eq!(nodes[hung].gauge("devts_store_leads").await, 1);
        Ok(nodes[hung].process.can_serve()?)
    });
}

#[test]
#[ignore = "slow"]
fn noisy_disk_and_busy_processors_cause_no_move_and_no_failed_probe() {
    with_hosts(6, async |world, hosts| {
        let (nodes, leader) = start(world, &hosts[..4]).await?;
        for host in &hosts[..4] {
            world.apply(&Fault::Starve { node: host.id(), delay: SECOND / 100, time: 500 * SECOND })?;
        }
        let mut rng = Rng::new(6);
        let disturb = async {
            for _ in 0..5000 {
                set_sync_time(&hosts[leader], if rng.below(5) == 0 { 20 + rng.below(500) } else { 2 });
                nodes.iter().for_each(|node| node.process.ready().unwrap());
                world.sleep(SECOND / 10).await;
            }
        };
        let term = nodes[leader].gauge("devts_store_term").await;
        let (calls, ()) = join(balance(world, &Vec::from_iter(&nodes), 500), disturb).await;
        assert_eq!(calls.count(Outcome::Served), calls.0.len());
        assert_eq!(nodes[leader].gauge("devts_store_term").await, term);
        assert!(!votes(&nodes[3]).await);
        Ok(())
    });
}

#[test]
fn status_advises_to_replace_a_replica_only_once_it_has_failed() {
    with_hosts(1, async |world, hosts| {
        let (nodes, leader) = start(world, &hosts[..3]).await?;
        let hung = (leader + 1) % 3;
        nodes[hung].before("apply", hang_once(&hosts[hung], 100));
        balance(world, &[&nodes[leader]], 12).await;
        for node in &nodes {
            let problem = node.problem().await.unwrap();
            assert!(
                problem.contains("is behind, and may catch up") && !problem.contains("replace"),
                "{problem}"
            );
        }
        balance(world, &[&nodes[leader]], 65).await;
        let problem = nodes[leader].problem().await.unwrap();
        assert!(problem.contains("Restart, repair or replace node"), "{problem}");
        Ok(())
    });
}

/// The pause interrupts a batch, which is still in progress when the process resumes.
#[test]
fn pause_of_a_process_does_not_count_as_lag_of_its_replica() {
    with_hosts(1, async |world, hosts| {
        let (nodes, leader) = start(world, &hosts[..3]).await?;
        let paused = (leader + 1) % 3;
        nodes[paused].before("apply", hang_once(&hosts[paused], 23));
        nodes[leader].store.apply("tea".into()).await?;
        world.sleep(SECOND / 2).await;
        world.apply(&Fault::pause(hosts[paused].id(), 20 * SECOND))?;
        world.sleep(30 * SECOND).await;
        assert_eq!(nodes[paused].read().await?, ["tea"]);
        assert_eq!(logs::lines("its state machine hangs"), [""; 0]);
        Ok(())
    });
}
