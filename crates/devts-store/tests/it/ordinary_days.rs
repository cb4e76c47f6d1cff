//! Machines differ in speed, engines compact and caches start cold. None of that raises an alarm.

use crate::disk_machine::{Instance, add_costly};
use crate::slow_nodes::{balance, start, votes};
use devts::sim::{Machine, World};
use devts_fixtures::disks::{hang_once, power_cycle, set_sync_time};
use devts_fixtures::load::{Outcome, offer};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::ledger::COSTLY;
use devts_fixtures::{SECOND, from_seeds, logs};
use devts_store::StoreError;
use futures_util::future::{join, join_all, join3, join4};
use std::time::Duration;

const LONG_TIMEOUT: Duration = Duration::from_secs(600);

/// Writes for some seconds with this many commands at a time, and returns their number.
async fn batch(world: &World, node: &Instance, at_once: usize, seconds: u32) -> u32 {
    let end = world.now() + seconds * SECOND;
    let store = node.store.within(LONG_TIMEOUT);
    let write = async |_| {
        let mut count = 0;
        while world.now() < end {
            assert_eq!(add_costly(&store).await, Outcome::Served);
            count += 1;
        }
        count
    };
    join_all((0..at_once).map(write)).await.into_iter().sum()
}

/// Returns the result of each probe of an instance, at one a second.
async fn probes(world: &World, node: &Instance, seconds: u32) -> Vec<bool> {
    let mut results = Vec::new();
    for _ in 0..seconds {
        world.sleep(SECOND).await;
        results.push(node.process.can_serve().is_ok());
    }
    results
}

/// The users' commands on the batch's node take the batch's along, and at eight a second do so all the time.
#[test]
fn batch_through_the_fastest_machine_waits_for_the_slower_ones() {
    for (millis, users_per_second) in [([20, 20, 28], 4), ([20, 28, 28], 4), ([10, 10, 30], 24)] {
        with_hosts(1, async |world, hosts| {
            let (nodes, _) = start(world, &hosts[..3]).await?;
            (0..3).for_each(|index| nodes[index].set_cost(&hosts[index], millis[index] / 2));
            let users = [(users_per_second, 30)];
            let users = offer(world, &users, async |number| add_costly(&nodes[number % 3].store).await);
            let probes = join_all(nodes.iter().map(|node| probes(world, node, 35)));
            let (count, users, probes) = join3(batch(world, &nodes[0], 16, 30), users, probes).await;
            assert_eq!(users.count(Outcome::Served), users.0.len(), "{millis:?}");
            assert!(probes.concat().iter().all(|has_passed| *has_passed), "{millis:?}: {probes:?}");
            let capacity = 30_000 / millis[2] - 30 * users_per_second;
            assert!(10 * count >= 6 * capacity, "{millis:?}: {count} of {capacity}");
            Ok(())
        });
    }
}

#[test]
fn voter_that_hangs_delays_a_batch_briefly_and_other_commands_not_at_all() {
    with_hosts(2, async |world, hosts| {
        let (nodes, leader) = start(world, &hosts[..3]).await?;
        let hung = (leader + 1) % 3;
        nodes[leader].set_cost(&hosts[leader], 5);
        nodes[hung].before("apply", hang_once(&hosts[hung], 30));
        let users = offer(world, &[(5, 10)], async |_| add_costly(&nodes[leader].store).await);
        let (count, users) = join(batch(world, &nodes[leader], 4, 15), users).await;
        assert!(users.slowest_from(0) < SECOND / 4, "{:?}", users.slowest_from(0));
        assert!(count > 700, "{count} of 1450");
        Ok(())
    });
}

/// Stalls the third engine five seconds from now. It then takes `millis` for each costly command.
async fn stall_soon(world: &World, nodes: &[Instance], hosts: &[Machine], seconds: u32, millis: u32) {
    world.sleep(5 * SECOND).await;
    nodes[2].before("apply", hang_once(&hosts[2], seconds.into()));
    world.sleep(SECOND).await;
    nodes[2].set_cost(&hosts[2], millis); // its fsyncs take 1 ms now
}

/// The batch leaves its engine no spare time, so it catches up only if the batch waits.
#[test]
#[ignore = "slow"]
fn replica_that_stalls_during_a_batch_returns_before_the_batch_ends() {
    from_seeds("cargo test -p devts-store --test it replica_that_stalls_during_a_batch", |seed| {
        with_hosts(seed, async |world, hosts| {
            let draw = |choices: &[u32]| choices[world.random() as usize % choices.len()];
            let millis = draw(&[40, 44, 50]);
            let stall = draw(&[12, 15, 20]);
            let at_once = draw(&[4, 8, 16]);
            let plan = format!("{millis} ms, a stall of {stall} s, {at_once} at a time");
            let (nodes, _) = start(world, &hosts[..3]).await?;
            (0..3).for_each(|index| nodes[index].set_cost(&hosts[index], [40, 40, millis][index] / 2));
            let stalls = stall_soon(world, &nodes, hosts, stall, millis);
            let users = offer(world, &[(2, 150)], async |number| add_costly(&nodes[number % 2].store).await);
            let batch = batch(world, &nodes[0], at_once as usize, 150);
            let (count, users, probes, ()) = join4(batch, users, probes(world, &nodes[2], 150), stalls).await;
            assert_eq!(users.count(Outcome::Served), users.0.len(), "{plan}");
            assert!(probes[120..].iter().all(|has_passed| *has_passed), "{plan}: {probes:?}");
            assert!(10 * count >= 6 * (150_000 / millis - 300), "{plan}: {count}");
            Ok(())
        });
    });
}

#[test]
#[ignore = "slow"]
fn users_behind_a_long_batch_do_not_wait_for_a_replica_that_is_out() {
    with_hosts(8, async |world, hosts| {
        let (nodes, _) = start(world, &hosts[..3]).await?;
        (0..3).for_each(|index| nodes[index].set_cost(&hosts[index], 20));
        let users = async {
            world.sleep(15 * SECOND).await;
            offer(world, &[(1, 45)], async |_| add_costly(&nodes[0].store).await).await
        };
        let stalls = stall_soon(world, &nodes, hosts, 15, 40);
        let (_, users, ()) = join3(batch(world, &nodes[0], 64, 60), users, stalls).await;
        assert_eq!(users.count(Outcome::Served), users.0.len());
        Ok(())
    });
}

/// It manages a tenth of the users' commands.
#[test]
#[ignore = "slow"]
fn sick_engine_does_not_hold_back_a_batch() {
    with_hosts(7, async |world, hosts| {
        let (nodes, _) = start(world, &hosts[..3]).await?;
        (0..3).for_each(|index| nodes[index].set_cost(&hosts[index], [10, 10, 1000][index]));
        let users = offer(world, &[(5, 60)], async |number| add_costly(&nodes[number % 2].store).await);
        let (count, users) = join(batch(world, &nodes[0], 16, 60), users).await;
        assert_eq!(users.count(Outcome::Served), users.0.len());
        assert!(count > 2000, "{count} of 2700");
        Ok(())
    });
}

#[test]
fn node_that_stops_during_a_pause_still_replies_to_its_applied_commands() {
    with_hosts(3, async |world, hosts| {
        let (nodes, leader) = start(world, &hosts[..3]).await?;
        let [hung, writer] = [1, 2].map(|offset| (leader + offset) % 3);
        nodes[hung].before("apply", hang_once(&hosts[hung], 30));
        let store = nodes[writer].store.within(LONG_TIMEOUT);
        store.apply("first".into()).await?;
        world.sleep(3 * SECOND / 2).await;
        let stop = async {
            nodes[writer].store.apply("takes the other along".into()).await?;
            devts::Result::Ok(nodes[writer].store.node().stop().await?)
        };
        let (reply, stopped) = join(store.apply("bulk".into()), stop).await;
        assert_eq!(reply, Ok::<_, StoreError>(2));
        stopped
    });
}

#[test]
#[ignore = "slow"]
fn engine_that_stalls_again_and_again_is_out_no_longer_than_the_first_time() {
    with_hosts(4, async |world, hosts| {
        let (nodes, _) = start(world, &hosts[..3]).await?;
        for round in 0..4 {
            nodes[0].before("apply", hang_once(&hosts[0], 15));
            let (_, probes) = join(balance(world, &[&nodes[1]], 50), probes(world, &nodes[0], 50)).await;
            let out = probes.iter().filter(|has_passed| !**has_passed).count();
            assert!((10..=25).contains(&out), "out for {out} s in round {round}");
        }
        Ok(())
    });
}

#[test]
fn leader_whose_engine_is_busy_keeps_the_leadership_and_its_vote_until_it_has_failed() {
    for (seconds, fails) in [(45, false), (80, true)] {
        with_hosts(5, async |world, hosts| {
            let (nodes, leader) = start(world, &hosts[..4]).await?;
            let other = &nodes[(leader + 1) % 3];
            let term = other.gauge("devts_store_term").await;
            nodes[leader].before("apply", hang_once(&hosts[leader], seconds));
            let calls = offer(world, &[(2, 75)], async |_| add_costly(&other.store).await).await;
            assert_eq!(calls.count(Outcome::Served), calls.0.len());
            assert_eq!(other.gauge("devts_store_term").await > term, fails);
            assert_eq!(votes(&nodes[3]).await, fails);
            assert_eq!(logs::count("the store's replica has failed"), usize::from(fails));
            Ok(())
        });
    }
}

/// The entries that it has missed take it two seconds, and it falls further behind until its cache is warm.
#[test]
fn instance_with_a_cold_cache_passes_its_probe_only_once_it_keeps_up() {
    with_hosts(6, async |world, hosts| {
        let (nodes, leader) = start(world, &hosts[..3]).await?;
        let cold = (leader + 1) % 3;
        let restart = async {
            let host = power_cycle(world, &hosts[cold]);
            world.sleep(SECOND).await;
            set_sync_time(&host, 2);
            let node = Instance::start(&host).await.unwrap();
            node.set_cost(&host, 100);
            let mut results = probes(world, &node, 10).await;
            node.before(COSTLY, || Ok(()));
            results.extend(probes(world, &node, 30).await);
            results
        };
        let (_, results) = join(balance(world, &[&nodes[leader]], 41), restart).await;
        assert!(results.is_sorted() && results[39], "{results:?}");
        Ok(())
    });
}
