//! Elections that must succeed, and elections that must not start.

use crate::leader_changes::leader;
use crate::placement::{own_status, start_with};
use devts::Result;
use devts::rt::Runtime;
use devts::sim::{self, Fault, World};
use devts_fixtures::store::hosts::{start_all, stop_all, with_hosts};
use devts_fixtures::store::machines::{Order, Stock};
use devts_fixtures::{MILLISECOND, SECOND, wait_while};
use devts_store::StoreHandle;
use futures_util::future::{Either, join, join_all, select, try_join};
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

/// The round trips and fsyncs from the death of a leader to the next write. It leaves no time to wait for a
/// redial backoff, for a tick or for the second voter.
const FAILOVER: Duration = Duration::from_millis(60);

/// Starts a store with one voter and a spare, whose link is slow enough to interrupt any step of a handover.
async fn start_pair(world: &World, hosts: &[sim::Machine]) -> Result<[StoreHandle<Stock>; 2]> {
    let old = start_with::<Stock>(&hosts[0], "", 1, "store").await?;
    old.apply(Order::Tea(1)).await?;
    let new = start_with(&hosts[1], "", 1, "store").await?;
    world.sleep(2 * SECOND).await;
    world.apply(&Fault::slow(hosts[0].id(), hosts[1].id(), 20 * MILLISECOND))?;
    Ok([old, new])
}

/// Waits until the old leader has written the joint configuration and then the final one, which is still on
/// its way to the successor.
async fn wait_for_final_configuration(world: &World, old: &sim::Machine) {
    let log = || {
        let name = old.disk().list().into_iter().rfind(|name| name.contains("log-")).unwrap();
        devts::rt::File::read(&old.disk().open(&name).unwrap()).unwrap()
    };
    for _ in 0..2 {
        let before = log();
        wait_while(world, MILLISECOND, || log() == before).await;
    }
}

#[test]
fn successor_that_crashes_before_the_end_of_a_handover_is_elected_after_a_restart() {
    with_hosts(1, async |world, hosts| {
        let [old, _new] = start_pair(world, hosts).await?;
        let crash = async {
            wait_for_final_configuration(world, &hosts[0]).await;
            world.apply(&Fault::kill(hosts[1].id())).unwrap();
        };
        let (stopped, ()) = join(old.node().stop(), crash).await;

        world.apply(&Fault::kill(hosts[0].id()))?;
        let hosts = [hosts[0].start(), hosts[1].start()];
        let start = |host| start_with::<Stock>(host, "", 1, "store");
        let (old, new) = try_join(start(&hosts[0]), start(&hosts[1])).await?;
        assert_eq!(new.apply(Order::Tea(1)).await?, 2);
        assert_eq!(old.apply(Order::Tea(1)).await?, 3);
        let error =
            format!("{:?}", stopped.expect_err("the successor could not lead without the old leader"));
        assert!(error.contains("Restart this instance with its directory"), "{error}");
        Ok(())
    });
}

#[test]
fn handover_completes_after_its_link_was_reset_and_stalled() {
    with_hosts(2, async |world, hosts| {
        let [old, new] = start_pair(world, hosts).await?;
        let stall = async {
            wait_for_final_configuration(world, &hosts[0]).await;
            world.apply(&Fault::partition(hosts[0].id(), hosts[1].id())).unwrap();
            world.apply(&Fault::reset(hosts[0].id(), hosts[1].id())).unwrap();
            world.sleep(3 * SECOND).await;
            world.apply(&Fault::Heal).unwrap();
        };
        join(old.node().stop(), stall).await.0?;
        assert_eq!(new.apply(Order::Tea(1)).await?, 2);
        Ok(())
    });
}

/// The other voter that leaves is closer to the leader than the spares, so it has the longest log of all that
/// can campaign. Without the third voter, it needs the vote of the old leader, for which it is no longer a
/// voter.
#[test]
fn voters_that_stop_together_under_load_and_lose_their_leader_elect_another_one() {
    with_hosts(1, async |world, hosts| {
        let old = start_all::<Stock>(&hosts[..3]).await?;
        old[0].apply(Order::Tea(1)).await?;
        old[0].take_leadership().await?;
        let new = start_all::<Stock>(&hosts[3..]).await?;
        world.sleep(2 * SECOND).await;
        let voters = [0, 1, 2].map(|index| hosts[index].id());
        let spares = [3, 4].map(|index| hosts[index].id());
        world.apply(&Fault::slow(voters, spares, 20 * MILLISECOND))?;

        let write = async |number: u32| {
            world.sleep(number * 5 * MILLISECOND).await;
            old[0].put("load", "").await
        };
        let stops = join(join_all((0..400).map(write)), stop_all(&old[..2]));
        let final_configuration = async {
            while own_status(&old[0]).await.votes {
                world.sleep(MILLISECOND).await;
            }
            world.sleep(8 * MILLISECOND).await; // it is durable, and on its way to the spares
        };
        let mut stops = pin!(stops);
        assert!(matches!(select(&mut stops, pin!(final_configuration)).await, Either::Right(_)));
        world.apply(&Fault::reset(hosts[0].id(), spares))?;
        voters.into_iter().try_for_each(|voter| world.apply(&Fault::kill(voter)))?;

        let _restarted = start_all::<Stock>(&[hosts[0].start(), hosts[1].start()]).await?;
        assert_eq!(new[0].within(30 * SECOND).apply(Order::Tea(1)).await?, 2);
        Ok(())
    });
}

#[test]
fn follower_that_was_cut_off_does_not_depose_the_leader() {
    for seconds in [3, 20] {
        with_hosts(3, async |world, hosts| {
            let stores = start_all::<Stock>(&hosts[..3]).await?;
            let first = leader(&stores).await?;
            let term = own_status(&stores[first]).await.term;
            for absent in [(first + 1) % 3, (first + 2) % 3, (first + 1) % 3] {
                world.apply(&Fault::isolate(hosts[absent].id(), 5))?;
                world.sleep(seconds * SECOND).await;
                world.apply(&Fault::Heal)?;
                world.sleep(40 * SECOND).await;
                assert_eq!(own_status(&stores[absent]).await.term, term);
            }
            Ok(())
        });
    }
}

/// The responses to a pre-vote take longer than a candidate waits for a silent peer.
#[test]
fn voters_on_a_slow_link_elect_a_leader() {
    with_hosts(5, async |world, hosts| {
        let stores = start_all::<Stock>(&hosts[..3]).await?;
        let first = leader(&stores).await?;
        let others = [(first + 1) % 3, (first + 2) % 3];
        world.apply(&Fault::slow(hosts[others[0]].id(), hosts[others[1]].id(), 350 * MILLISECOND))?;
        world.sleep(SECOND).await;
        world.apply(&Fault::kill(hosts[first].id()))?;
        assert_eq!(stores[others[0]].within(30 * SECOND).apply(Order::Tea(1)).await?, 1);
        Ok(())
    });
}

/// The followers learn of the crash at different times, and must not keep each other from campaigning.
#[test]
fn leader_that_is_killed_is_replaced_without_an_election_timeout() {
    assert_first_voter_replaces_a_killed_leader(0..8);
}

/// In about one run of fifty, a tick sees that the leader has left the view before the voter is notified.
#[test]
#[ignore = "slow"]
fn leader_that_is_killed_just_before_a_tick_is_replaced_as_quickly() {
    assert_first_voter_replaces_a_killed_leader(8..150);
}

/// Linux closes the connections of a killed process before its listener, so the first redial is accepted and
/// then reset.
#[test]
fn leader_whose_port_closes_after_its_connections_is_replaced_as_quickly() {
    for seed in 0..4 {
        with_hosts(seed, async |world, hosts| {
            let stores = start_all::<Stock>(&hosts[..3]).await?;
            let first = leader(&stores).await?;
            world.sleep(SECOND + seed as u32 * 27 * MILLISECOND).await;
            world.apply(&Fault::kill(hosts[first].id()))?;
            let port = hosts[first].start().transport().listen((hosts[first].ip(), 4000).into()).await?;
            let redials = [port.accept().await?, port.accept().await?];
            world.sleep(20 * MILLISECOND).await;
            drop((port, redials));
            let closed_at = world.now();
            stores[(first + 1) % 3].apply(Order::Tea(1)).await?;
            let took = world.now() - closed_at;
            assert!(took < FAILOVER, "{took:?} with random seed {seed}");
            Ok(())
        });
    }
}

fn assert_first_voter_replaces_a_killed_leader(seeds: Range<u64>) {
    for seed in seeds {
        with_hosts(seed, async |world, hosts| {
            let stores = start_all::<Stock>(&hosts[..3]).await?;
            let first = leader(&stores).await?;
            world.sleep(SECOND + seed as u32 * 27 * MILLISECOND).await;
            let killed_at = world.now();
            world.apply(&Fault::kill(hosts[first].id()))?;
            stores[(first + 1) % 3].apply(Order::Tea(1)).await?;
            let took = world.now() - killed_at;
            assert!(took < FAILOVER, "{took:?} with random seed {seed}");
            Ok(())
        });
    }
}

/// Freezes the leader once for each random seed, and returns the freezes that have cost a second election.
fn split_votes(seeds: Range<u64>, freeze: impl Fn(u32) -> Duration) -> Vec<Duration> {
    let mut split = Vec::new();
    for seed in seeds {
        let time = freeze(seed as u32);
        with_hosts(seed, async |world, hosts| {
            let stores = start_all::<Stock>(&hosts[..3]).await?;
            let first = leader(&stores).await?;
            world.sleep(SECOND + seed as u32 * 27 % 1000 * MILLISECOND).await;
            let follower = &stores[(first + 1) % 3];
            let term = follower.leader().unwrap().term;
            world.apply(&Fault::pause(hosts[first].id(), time))?;
            follower.apply(Order::Tea(1)).await?;
            world.sleep(3 * SECOND).await;
            split.extend((follower.leader().unwrap().term > term + 1).then_some(time));
            Ok(())
        });
    }
    eprintln!("{} freezes have cost a second election", split.len());
    split
}

/// The removal of the leader from the view ends the pre-votes of both followers at the same moment.
#[test]
fn frozen_leader_is_replaced_in_one_election() {
    let split = split_votes(0..200, |seed| 2 * SECOND + seed * 140 * MILLISECOND);
    assert!(split.len() <= 4, "{split:?}");
}

/// So does its late response.
#[test]
fn leader_that_thaws_during_the_pre_votes_causes_no_split_vote() {
    let split = split_votes(0..200, |seed| SECOND + seed * 6 * MILLISECOND);
    assert!(split.len() <= 4, "{split:?}");
}
