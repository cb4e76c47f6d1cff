//! Tests that guests can observe the cluster, and that no member depends on a guest.

use crate::world::{World, address, cluster, id};
use devts_proto::Config;
use devts_proto::claim::GUEST;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Joins node 100 as a guest and returns its host index.
fn join_guest(world: &mut World) -> usize {
    world.kind = GUEST;
    let guest = world.start_with(100, &[0], true, 1000);
    world.kind = "test";
    assert!(world.run_until(SECOND, World::views_agree), "{:?}", world.view(guest));
    guest
}

/// The one remaining member detects the failure on its own. If the guest counted as an observer, the member
/// would have to wait for the guest's report.
#[test]
fn guest_sees_failures_but_is_not_an_observer() {
    let mut world = cluster(2);
    let guest = join_guest(&mut world);
    world.kill(1);
    assert!(world.run_until(5 * SECOND, |world| world.view(guest) == [id(1), id(100)]));
    assert_eq!([0, guest].map(|host| world.failed(host)), [[id(2)], [id(2)]]);
    let observers = world.hosts[0].engine.facts(id(2)).filter_map(|fact| match &fact.what {
        devts_proto::member::What::Down(_, tally) => Some(tally.observers),
        _ => None,
    });
    assert_eq!(observers.collect::<Vec<_>>(), [1]);
}

/// A guest that cannot reach a member neither reports that member nor removes it from the guest's own view.
#[test]
fn guest_does_not_report_unreachable_members() {
    let mut world = cluster(2);
    let guest = join_guest(&mut world);
    world.break_streams(guest, 1);
    world.blocked.extend([(guest, 1)]);
    world.run(60 * SECOND);
    assert_eq!([0, 1, guest].map(|host| world.failed(host)), [[], [], []]);
    assert_eq!(world.hosts[1].engine.counters().refuted, 0);
}

/// The guest can reach both sides of the partition.
#[test]
fn a_guest_does_not_hide_a_partition() {
    let mut world = cluster(3);
    join_guest(&mut world);
    world.blocked = [(0, 1), (0, 2)].into();
    let is_split = |world: &World| world.view(0) == [1, 100].map(id) && world.view(1) == [2, 3, 100].map(id);
    assert!(world.run_until(10 * SECOND, is_split), "{:?} {:?}", world.view(0), world.view(1));
    let changes = world.hosts[0].seen.changes.len();
    let joiner = world.start(4, &[1]);
    world.blocked.extend([(0, joiner)]);
    world.run(60 * SECOND);
    assert_eq!(world.hosts[0].seen.changes.len(), changes);
    world.blocked.clear();
    assert!(world.run_until(75 * SECOND, World::views_agree));
}

#[test]
fn failed_guest_is_forgotten_quickly() {
    let mut world = cluster(3);
    let guest = join_guest(&mut world);
    world.kill(guest);
    world.kill(2);
    assert!(world.run_until(5 * SECOND, |world| world.view(0).len() == 2));
    world.run(80 * SECOND);
    let known = |node| world.hosts[0].engine.known_of(id(node)).is_some();
    assert_eq!([known(100), known(3)], [false, true]);
}

/// The first process redirects the second process to a member that can admit it. A guest cannot admit
/// joiners, so it must not be chosen.
#[test]
fn duplicate_id_is_not_redirected_to_guest() {
    let mut world = cluster(1);
    join_guest(&mut world);
    let second = world.start(1, &[0]);
    world.run(5 * SECOND);
    assert_eq!(world.hosts[second].seen.id_in_use, Some(address(0)));
    world.leave(0);
    assert!(world.run_until(5 * SECOND, |world| world.hosts[second].seen.joined.is_some()));
}

#[test]
fn guest_cannot_sponsor_a_joiner() {
    let mut world = cluster(1);
    let guest = join_guest(&mut world);
    let joiner = world.start_with(2, &[guest], true, 1000);
    world.run(10 * SECOND);
    assert_eq!((world.hosts[joiner].seen.joined.as_ref(), world.view(0).len()), (None, 2));
}

/// Returns a cluster of 24 members that use a broadcast tree, and the host index of a guest.
fn broadcast_tree_with_guest(history: usize) -> (World, usize) {
    let mut config = Config::default();
    config.full_mesh = 4;
    config.history = history;
    let mut world = World::with(3, config);
    world.start(1, &[]);
    for node in 2..=24 {
        world.start(node, &[0]);
        assert!(world.run_until(2 * SECOND, World::views_agree));
    }
    let guest = join_guest(&mut world);
    world.run(2 * SECOND);
    (world, guest)
}

/// A guest receives all events, but never forwards any.
#[test]
fn a_guest_is_a_leaf_of_every_broadcast_tree() {
    let (mut world, guest) = broadcast_tree_with_guest(16 << 20);
    for round in 1..=10 {
        (0..24).for_each(|host| _ = world.emit(host));
        world.run(SECOND);
        assert!((0..24).all(|host| world.events(guest, host).len() == round), "round {round}");
    }
    for (index, host) in world.hosts[..24].iter().enumerate() {
        assert!(host.engine.feeds().all(|feed| feed.by != id(100)), "{index}");
    }
}

#[test]
#[ignore = "slow"]
fn stalled_guest_does_not_block_emitters() {
    let mut world = cluster(2);
    let guest = join_guest(&mut world);
    for (mut world, guest) in [(world, guest), broadcast_tree_with_guest(16 << 20)] {
        world.hosts[guest].handlers_stalled = true;
        for _ in 0..400 {
            assert!(world.hosts[0].engine.may_emit());
            world.emit_sized(0, 64 * 1024);
            world.run(Duration::from_millis(10));
        }
        for host in 1..guest {
            assert_eq!((world.events(host, 0).len(), world.hosts[host].engine.counters().slow), (400, 0));
        }
        assert!(world.events(guest, 0).len() < 400);
    }
}

/// If a stalled guest prevented eviction, its parent in the broadcast tree would retain large events from
/// every emitter.
#[test]
#[ignore = "slow"]
fn stalled_guest_does_not_prevent_eviction() {
    let (mut world, guest) = broadcast_tree_with_guest(1 << 20);
    world.hosts[guest].handlers_stalled = true;
    for round in 0..120 {
        world.emit_sized(round % 10, 300_000);
        world.run(Duration::from_millis(50));
    }
    let most = world.hosts.iter().map(|host| host.engine.history_bytes()).max();
    assert!(most < Some(3 << 19), "{most:?}");
    assert!((0..guest).all(|host| world.hosts[host].seen.gaps.is_empty()));
}
