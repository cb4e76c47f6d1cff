//! Tests tunnels. Two members that cannot connect directly must stay in each other's view as long as other
//! members can relay. Their messages must arrive once and in order, even when relays fail.

use crate::world::{World, address, id};
use devts_proto::engine::{ChangeKind, RequestError};
use devts_proto::rng::Rng;
use devts_proto::wire::LONGEST_WAY;
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Returns a cluster with no traffic in flight.
fn cluster(count: usize) -> World {
    let mut world = crate::world::cluster(count);
    world.run(SECOND);
    world
}

/// Returns the pairs to block so that the hosts form a chain.
fn pairs_apart_in_a_chain(count: usize) -> BTreeSet<(usize, usize)> {
    (0..count).flat_map(|a| (a + 2..count).map(move |b| (a, b))).collect()
}

fn assert_no_failures(world: &World) {
    for host in world.alive() {
        assert_eq!(world.failed(host), [], "host {host}");
        assert_eq!(world.hosts[host].engine.counters().misbehaved, 0);
        assert_eq!(world.hosts[host].seen.gaps, []);
    }
}

/// Runs one round per number, in which every host emits an event and sends a message and a request to every
/// other host.
fn exchange(world: &mut World, numbers: RangeInclusive<u64>, pause: Duration) {
    let hosts = world.hosts.len();
    for number in numbers {
        for host in world.alive() {
            world.emit(host);
            for to in (0..hosts).filter(|to| *to != host) {
                let node = world.life(to).node;
                world.send(host, node, number);
                world.request(host, node, number, 30 * SECOND);
            }
        }
        world.run(pause);
    }
}

/// Asserts that the first `count` rounds of [`exchange`] arrived, once and in order.
fn assert_all_arrived(world: &World, count: u64) {
    let alive = world.alive();
    for &host in &alive {
        let seen = &world.hosts[host].seen;
        assert_eq!(seen.undeliverable, 0);
        for &other in alive.iter().filter(|other| **other != host) {
            let node = world.life(other).node;
            assert_eq!(
                world.events(host, other),
                (1..=count).collect::<Vec<_>>(),
                "events of {other} at {host}"
            );
            let sends = seen.sends.iter().filter(|(from, _)| *from == node).map(|(_, number)| *number);
            assert_eq!(
                sends.collect::<Vec<_>>(),
                (1..=count).collect::<Vec<_>>(),
                "sends of {other} at {host}"
            );
            let replies = seen.replies.iter().filter(|(from, ..)| *from == node);
            let mut replies: Vec<_> = replies.map(|(.., result)| result.clone().expect("answered")).collect();
            replies.sort_unstable();
            assert_eq!(replies, (2..=count + 1).collect::<Vec<_>>(), "replies of {other} at {host}");
        }
    }
}

fn relayed(world: &World) -> u64 {
    world.hosts.iter().map(|host| host.engine.counters().frames_relayed).sum()
}

#[test]
fn two_nodes_that_cannot_connect_use_the_third_as_a_relay() {
    let mut world = cluster(3);
    assert_eq!(relayed(&world), 0);
    world.blocked = [(0, 1)].into();
    exchange(&mut world, 1..=300, Duration::from_millis(100));
    world.run(2 * SECOND);
    assert_all_arrived(&world, 300);
    assert_no_failures(&world);
    assert!(world.hosts[2].engine.counters().frames_relayed > 300);
    assert_eq!(world.hosts[2].engine.counters().pipes_broken, 0);
}

#[test]
fn a_new_stream_replaces_the_relayed_link() {
    let mut world = cluster(3);
    world.blocked = [(0, 1)].into();
    exchange(&mut world, 1..=50, Duration::from_millis(100));
    world.blocked.clear();
    world.run(3 * SECOND);
    let before = relayed(&world);
    world.run(60 * SECOND);
    assert_eq!(relayed(&world), before, "nothing is relayed once the direct link is back");
    assert_all_arrived(&world, 50);
    assert_no_failures(&world);
}

/// Data that was in flight in the tunnel is retransmitted on the new stream, ahead of later messages.
#[test]
fn traffic_moves_from_a_relayed_link_to_a_new_stream_without_loss() {
    let mut world = cluster(3);
    world.latency = Duration::from_millis(5);
    world.blocked = [(0, 1)].into();
    exchange(&mut world, 1..=50, Duration::from_millis(100));
    world.blocked.clear();
    exchange(&mut world, 51..=500, Duration::from_millis(5));
    let before = relayed(&world);
    world.run(3 * SECOND);
    assert_eq!(relayed(&world), before, "the stream replaced the tunnel before the last message");
    assert_all_arrived(&world, 500);
    assert_no_failures(&world);
}

#[test]
fn all_nodes_of_a_chain_reach_each_other() {
    let mut world = cluster(5);
    world.blocked = pairs_apart_in_a_chain(5);
    exchange(&mut world, 1..=100, Duration::from_millis(100));
    world.run(5 * SECOND);
    assert_all_arrived(&world, 100);
    assert_no_failures(&world);
}

#[test]
fn nodes_that_only_reach_their_neighbours_form_one_cluster() {
    let mut world = World::new(7);
    world.blocked = pairs_apart_in_a_chain(4);
    world.start(1, &[]);
    for node in 1..4 {
        world.start(node as u64 + 1, &[node - 1]);
        world.run(5 * SECOND);
    }
    assert!(world.run_until(10 * SECOND, World::views_agree));
    exchange(&mut world, 1..=50, Duration::from_millis(50));
    world.run(5 * SECOND);
    assert_all_arrived(&world, 50);
    assert_no_failures(&world);
}

#[test]
fn channel_messages_stay_in_order_on_a_relayed_link() {
    let mut world = cluster(3);
    world.blocked = [(0, 1)].into();
    world.run(2 * SECOND);
    let channel = world.hosts[0].engine.open(id(2), 0, b"channel").expect("a member");
    world.drive(0);
    for number in 0u64..2000 {
        let mut body = number.to_le_bytes().to_vec();
        body.resize(100, 1);
        while world.hosts[0].engine.channel_send(id(2), channel, &body).is_err() {
            world.run(Duration::from_millis(5));
        }
        world.drive(0);
    }
    assert!(world.run_until(10 * SECOND, |world| world.hosts[1].seen.channel.len() == 2000));
    assert_eq!(world.hosts[1].seen.channel, (0..2000).collect::<Vec<_>>());
    assert_no_failures(&world);
}

/// The events exceed every window and queue. The relay never has to drop data, because the endpoints use
/// credit-based flow control.
#[test]
fn large_events_are_delivered_over_relayed_link() {
    let mut world = cluster(3);
    world.blocked = [(0, 1)].into();
    world.run(2 * SECOND);
    for _ in 0..40 {
        world.emit_sized(0, 300 << 10); // in fragments
        while !world.hosts[0].engine.may_emit() {
            world.run(Duration::from_millis(5));
        }
    }
    assert!(world.run_until(20 * SECOND, |world| world.events(1, 0).len() == 40));
    assert_no_failures(&world);
    let relay = world.hosts[2].engine.counters();
    assert!(relay.bytes_relayed > 40 * (300 << 10));
    assert_eq!(relay.pipes_broken, 0);
}

#[test]
fn frames_lost_with_a_dead_relay_are_sent_again() {
    let mut world = cluster(4);
    world.blocked = [(0, 1)].into();
    exchange(&mut world, 1..=30, Duration::from_millis(100));
    let used = |host: usize| world.hosts[host].engine.counters().frames_relayed;
    let relay = if used(2) > used(3) { 2 } else { 3 };
    // Kill the relay while the last messages are in flight or queued there.
    world.emit(0);
    world.send(1, id(1), 31);
    world.run(Duration::from_micros(1500));
    world.kill(relay);
    let other = 5 - relay;
    world.run(SECOND);
    assert_eq!(world.events(1, 0).len(), 31, "another relay is used at once");
    world.run(SECOND);
    assert_eq!(world.events(1, 0), (1..=31).collect::<Vec<_>>());
    let sends =
        world.hosts[0].seen.sends.iter().filter(|(from, _)| *from == id(2)).map(|(_, number)| *number);
    assert_eq!(sends.collect::<Vec<_>>(), (1..=31).collect::<Vec<_>>());
    assert!(world.hosts[other].engine.counters().frames_relayed > 0);
    let dead = world.life(relay).node;
    assert_eq!([0, 1, other].map(|host| world.failed(host)), [[dead], [dead], [dead]]);
}

/// The set of blocked pairs changes every four seconds.
#[test]
fn nothing_is_lost_while_relay_paths_change() {
    let mut world = cluster(4);
    let cuts: [&[(usize, usize)]; 4] =
        [&[(0, 1), (0, 2)], &[(0, 2), (1, 3)], &[(0, 3), (1, 2)], &[(1, 2), (2, 3)]];
    let mut sent = 0;
    for cut in cuts.iter().cycle().take(12) {
        world.blocked = cut.iter().copied().collect();
        exchange(&mut world, sent + 1..=sent + 40, Duration::from_millis(100));
        sent += 40;
    }
    world.blocked.clear();
    world.run(5 * SECOND);
    assert_all_arrived(&world, sent);
    assert_no_failures(&world);
}

/// Only host 5 can relay. Attempts through the other hosts must not delay the attempt through host 5.
#[test]
fn a_working_relay_path_is_found_among_broken_ones() {
    let mut world = cluster(6);
    world.blocked = [(0, 1), (2, 1), (3, 1), (4, 1)].into();
    exchange(&mut world, 1..=60, Duration::from_millis(100));
    world.run(3 * SECOND);
    assert_all_arrived(&world, 60);
    assert_no_failures(&world);
    assert!(world.hosts[5].engine.counters().frames_relayed > 0);
}

/// The relay detects the crash immediately. The other endpoint finds no alternative relay, and removes the
/// node after the silence timeout.
#[test]
fn a_node_killed_behind_a_relay_is_removed() {
    let mut world = cluster(3);
    world.blocked = [(0, 1)].into();
    world.run(5 * SECOND);
    world.kill(1);
    assert!(world.run_until(Duration::from_millis(2600), World::views_agree), "{:?}", world.view(0));
}

#[test]
fn leave_notification_is_delivered_over_relayed_link() {
    let mut world = cluster(3);
    world.blocked = [(0, 1)].into();
    world.run(5 * SECOND);
    world.leave(0);
    world.run(SECOND);
    assert_eq!(world.hosts[1].seen.changes.last(), Some(&(ChangeKind::Left, id(1))));
}

/// No member can reach the node, so it must be removed as quickly as it would be without relays.
#[test]
fn relays_do_not_keep_a_silent_node_in_the_view() {
    let mut world = cluster(5);
    world.blocked = (0..4).map(|host| (host, 4)).collect();
    world.run(Duration::from_millis(2100));
    for host in 0..4 {
        assert_eq!(world.view(host).len(), 4);
    }
}

/// Returns whether the hosts form a connected graph once the `blocked` pairs are removed.
fn is_connected(count: usize, blocked: &BTreeSet<(usize, usize)>) -> bool {
    let near = |a: usize, b: usize| !blocked.contains(&(a, b)) && !blocked.contains(&(b, a));
    let mut reached = vec![0];
    let mut at = 0;
    while let Some(&node) = reached.get(at) {
        let new: Vec<usize> =
            (0..count).filter(|other| !reached.contains(other) && near(node, *other)).collect();
        reached.extend(new);
        at += 1;
    }
    reached.len() == count
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(40) })]

    #[test]
    #[ignore = "slow"]
    fn all_messages_are_delivered_in_any_connected_topology(count in 3usize..8, cuts in 1u64..16, latency in 1u64..25, seed: u64) {
        let mut rng = Rng::new(seed);
        let mut world = cluster(count);
        world.latency = Duration::from_millis(latency);
        prop_assert!(count < LONGEST_WAY);
        for _ in 0..cuts {
            let a = rng.below(count as u64) as usize;
            let b = rng.below(count as u64) as usize;
            world.blocked.extend([(a, b)]);
            if a == b || !is_connected(count, &world.blocked) {
                world.blocked.remove(&(a, b));
            }
        }
        exchange(&mut world, 1..=40, Duration::from_millis(100));
        world.run(6 * SECOND);
        assert_all_arrived(&world, 40);
        assert_no_failures(&world);
    }
}

/// Two groups of members cannot connect to each other, so their remaining observers keep repeating `ok`
/// reports. These reports spread by gossip, and must not also be sent through every tunnel.
#[test]
fn reports_are_not_sent_over_relayed_links() {
    let mut world = cluster(14);
    world.blocked = (0..6).flat_map(|a| (6..12).map(move |b| (a, b))).collect();
    world.run(10 * SECOND);
    let before = relayed(&world);
    world.run(5 * SECOND);
    let pairs = world.blocked.len() as u64;
    let beats = 2 * 10;
    let frames = relayed(&world) - before;
    assert!(frames >= pairs * beats, "both ends of each pair send two heartbeats a second");
    assert!(frames < pairs * beats * 5 / 4, "{frames}, and {} of them heartbeats", pairs * beats);
}

#[test]
fn continuous_calls_do_not_starve_events_on_relayed_link() {
    let mut world = cluster(3);
    world.blocked = [(0, 1)].into();
    world.run(3 * SECOND);
    for step in 0..1500 {
        while world.hosts[0].engine.send(id(2), 0, &[1; 30_000]).is_ok() {}
        world.drive(0);
        if step == 500 {
            world.emit(0);
        }
        world.run(SECOND / 1000);
    }
    assert_eq!(world.events(1, 0), [1]);
}

/// The direct path is blocked too, so the link cannot be re-established.
#[test]
fn member_is_reached_through_relay_after_idle_link_breaks() {
    let mut world = cluster(40);
    world.run(20 * SECOND);
    (2..40).for_each(|other| world.break_streams(0, other));
    world.run(Duration::from_micros(1));
    world.blocked = (2..40).map(|other| (0, other)).collect();
    (2..40).for_each(|other| _ = world.send(0, id(other as u64 + 1), 7));
    world.run(3 * SECOND);
    let late = (2..40).filter(|other| world.hosts[*other].seen.sends.len() != 1).count();
    assert_eq!(late, 0);
}

/// The isolated node has last been told that the other members are alive. The only member that could forward
/// newer reports to it is dead.
#[test]
fn a_node_that_loses_its_only_relay_removes_all_others() {
    let mut world = World::new(23);
    world.start_nodes(2);
    world.blocked = (2..22).map(|host| (0, host)).collect();
    (3..=22).for_each(|node| _ = world.start(node, &[1]));
    world.run(20 * SECOND);
    assert!(world.views_agree());
    world.kill(1);
    assert!(world.run_until(60 * SECOND, |world| world.view(0).len() == 1 && world.view(2).len() == 20));
}

/// Simulates an MTU black hole in one or both directions, where heartbeats get through but events do not.
#[test]
fn traffic_is_relayed_around_mtu_black_hole() {
    for narrow in [vec![(0, 1)], vec![(1, 0)], vec![(0, 1), (1, 0)]] {
        let mut world = cluster(3);
        world.mtu_black_holes = narrow.into_iter().collect();
        for number in 1..=120 {
            for (host, other) in [(0, 1), (1, 0)] {
                world.emit_sized(host, 8000);
                world.request(host, world.life(other).node, number, 5 * SECOND);
            }
            world.run(SECOND / 2);
        }
        world.run(2 * SECOND);
        for (host, other) in [(0, 1), (1, 0)] {
            assert_eq!(world.events(host, other), (1..=120).collect::<Vec<_>>());
            let replies = &world.hosts[host].seen.replies;
            assert_eq!(replies.iter().filter(|(.., reply)| reply.is_ok()).count(), 120, "{replies:?}");
        }
        assert_no_failures(&world);
    }
}

/// Without a relay, an MTU black hole acts as a partition: callers get an error, and missed events are
/// delivered after the path recovers.
#[test]
fn mtu_black_hole_without_relay_fails_requests() {
    let mut world = cluster(2);
    world.mtu_black_holes = [(0, 1), (1, 0)].into();
    world.emit_sized(0, 8000);
    world.request(0, id(2), 1, 60 * SECOND);
    assert!(world.run_until(8 * SECOND, |world| !world.hosts[0].seen.replies.is_empty()));
    assert_eq!(world.hosts[0].seen.replies[0].2, Err(RequestError::PeerDown));
    world.run(60 * SECOND);
    assert_eq!([world.view(0).len(), world.view(1).len()], [1, 1]);
    world.mtu_black_holes.clear();
    assert!(world.run_until(80 * SECOND, World::views_agree));
    world.run(SECOND);
    assert_eq!(world.events(1, 0), [1]);
}

/// Behind such a firewall, every dial of the shared port is refused, although the process is running.
#[test]
fn member_behind_a_rejecting_firewall_outlives_a_node_of_its_process() {
    let mut world = cluster(5);
    let failing = 3;
    let sibling = 4;
    world.hosts[sibling].engine.set_address(address(failing));
    world.drive(sibling);
    world.run(SECOND);
    world.rejected = [(0, failing), (0, sibling)].into();
    world.break_streams(0, sibling);
    world.run(20 * SECOND);
    assert_no_failures(&world);

    world.kill(failing);
    world.run(20 * SECOND);
    for host in world.alive() {
        assert_eq!(world.failed(host), [id(4)], "host {host}");
    }
}
