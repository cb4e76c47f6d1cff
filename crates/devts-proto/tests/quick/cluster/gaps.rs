//! Tests the repair of missing events: which peers they are requested from, and when they are reported as a
//! gap.

use crate::local_node::{LocalNode, event, life};
use crate::world::{World, cluster};
use bytes::Bytes;
use devts_proto::Config;
use devts_proto::engine::Output;
use devts_proto::wire::Frame;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn repair_fails_over_when_source_peer_dies() {
    for asked in [1, 2] {
        let mut world = cluster(4);
        world.run(SECOND);
        // Hosts 1 and 2 receive the last events of host 0, which are too large for a single write. Host 3
        // receives none of them.
        world.blocked = [(0, 3)].into();
        (0..10).for_each(|_| _ = world.emit_sized(0, 1 << 20));
        assert!(world.run_until(SECOND, |world| (1..3).all(|host| world.events(host, 0).len() == 10)));
        world.kill(0);
        world.blocked.clear();
        assert!(world.run_until(SECOND, |world| !world.events(3, 0).is_empty()));
        assert!(world.events(3, 0).len() < 10, "the repair has started");
        world.kill(asked);
        world.run(30 * SECOND);
        assert_eq!(world.events(3, 0), (1..=10).collect::<Vec<_>>(), "host {asked} died");
    }
}

/// Host 0 has evicted some events, so host 2 fetches them from host 1. Meanwhile, host 0 sends its last event
/// to host 2, where it arrives out of order and is dropped. Host 1 never receives that event, and no later
/// event reveals that it is missing.
#[test]
fn an_event_that_arrived_out_of_order_is_requested_again() {
    let mut config = Config::default();
    config.history = 1 << 20;
    let mut world = World::with(1, config);
    world.start(1, &[]);
    world.config = Config::default();
    world.start(2, &[0]);
    world.start(3, &[0]);
    world.run(SECOND);
    world.blocked = [(0, 2), (1, 2)].into();
    world.run(5 * SECOND);
    for _ in 0..100 {
        world.emit_sized(0, 100 << 10);
        world.run(Duration::from_millis(5));
    }
    world.blocked.clear();
    assert!(world.run_until(70 * SECOND, |world| !world.events(2, 0).is_empty()));
    world.blocked = [(0, 1)].into();
    world.emit(0);
    assert!(world.run_until(SECOND, |world| world.events(2, 0).len() >= 100));
    assert!(world.hosts[2].engine.counters().runs_early > 0);
    world.kill(1);
    world.run(30 * SECOND);
    assert_eq!(world.events(2, 0), (1..=101).collect::<Vec<_>>());
}

#[test]
fn events_of_dead_origin_spread_from_single_holder() {
    let mut world = cluster(4);
    world.run(SECOND);
    // Only host 1 gets the last events of host 0.
    world.blocked = [(0, 2), (0, 3)].into();
    world.emit(0);
    world.emit(0);
    world.run(Duration::from_millis(5));
    assert_eq!(world.events(1, 0), [1, 2]);
    world.kill(0);
    world.blocked.clear();
    world.run(3 * SECOND);
    for host in 2..4 {
        assert_eq!(world.events(host, 0), [1, 2], "host {host}");
    }
}

/// The origin emits more events than the history would retain if all members had received them. It then dies
/// before the failed member returns.
#[test]
fn events_are_retained_for_failed_member() {
    let mut world = cluster(4);
    world.blocked = (0..3).map(|host| (host, 3)).collect();
    world.run(10 * SECOND);
    assert_eq!(world.view(0).len(), 3);
    for _ in 0..40 {
        world.emit_sized(0, 100 << 10);
        world.run(SECOND / 10);
    }
    world.run(5 * SECOND);
    world.kill(0);
    world.run(10 * SECOND);
    world.blocked.clear();
    world.run(70 * SECOND);
    assert_eq!((world.events(3, 0).len(), world.hosts[3].seen.gaps.len()), (40, 0));
}

/// Hosts 1 and 3 cannot connect, and receive each other's events through other members. A new joiner has none
/// of these events, but that must not be taken as proof that the events are lost.
#[test]
fn join_during_partial_partition_causes_no_gap() {
    let mut world = cluster(4);
    for seq in 0..50 {
        world.emit(1);
        world.run(Duration::from_millis(100));
        if seq == 10 {
            world.blocked = [(1, 3)].into();
        }
        if seq == 45 {
            let late = world.start(9, &[0]);
            assert_eq!(late, 4);
        }
    }
    world.run(5 * SECOND);
    assert_eq!(world.events(3, 1), (1..=50).collect::<Vec<_>>());
    assert_eq!(world.hosts[3].seen.gaps, []);
}

/// A node joins while the origin is partitioned, and the other members remove that node again before the
/// partition heals. The origin must still retain, for that node, the events that it emitted in the meantime.
#[test]
fn joiner_receives_events_from_origin_that_was_partitioned() {
    for restarts in [true, false] {
        let mut world = cluster(if restarts { 4 } else { 3 });
        world.emit(0);
        world.run(SECOND);
        if restarts {
            world.kill(3);
        }
        world.run(SECOND);
        world.blocked = [(0, 1), (0, 2)].into();
        world.run(10 * SECOND);
        let joiner = world.start(4, &[1]);
        world.blocked.extend([(0, joiner)]);
        assert!(world.run_until(10 * SECOND, |world| world.view(joiner).len() == 3));
        (0..5).for_each(|_| _ = world.emit(0));
        world.blocked.extend([(1, joiner), (2, joiner)]);
        world.run(10 * SECOND);
        world.blocked.retain(|pair| pair.1 == joiner);
        assert!(world.run_until(70 * SECOND, |world| world.events(2, 0).len() == 6));
        world.run(SECOND);
        world.blocked.retain(|pair| pair.0 != 0);
        assert!(
            world.run_until(70 * SECOND, World::views_agree),
            "the other members reconnect through host 0"
        );
        world.run(20 * SECOND);
        assert_eq!(world.hosts[joiner].seen.gaps, [], "restarts: {restarts}");
        assert_eq!(world.events(joiner, 0), [2, 3, 4, 5, 6]);
    }
}

/// The joiner does not have the earlier events, and for a moment it is the only other member in the isolated
/// node's view.
#[test]
fn isolated_member_reports_no_gap_when_joiner_reaches_it_first() {
    let mut world = cluster(4);
    let isolated = 3;
    world.run(SECOND);
    world.blocked = (0..3).map(|host| (host, isolated)).collect();
    world.run(10 * SECOND);
    assert_eq!(world.view(isolated).len(), 1);
    (0..5).for_each(|_| _ = world.emit(0));
    world.run(SECOND);
    world.start(5, &[1]);
    assert!(
        world.run_until(10 * SECOND, |world| world.view(isolated).len() > 1),
        "the joiner dials the isolated node"
    );
    world.run(SECOND);
    world.blocked.clear();
    assert!(world.run_until(70 * SECOND, World::views_agree));
    world.run(20 * SECOND);
    assert_eq!(world.hosts[isolated].seen.gaps, []);
    assert_eq!(world.events(isolated, 0), [1, 2, 3, 4, 5]);
}

/// Emits 2 000 events on host 0, twice the capacity of the history, while the given pairs of hosts are
/// partitioned.
fn emit_more_than_a_history_holds(world: &mut World, pairs: &[(usize, usize)]) {
    world.run(SECOND);
    world.blocked = pairs.iter().copied().collect();
    world.run(5 * SECOND);
    for _ in 0..2000 {
        world.emit_sized(0, 16 << 10);
        world.run(Duration::from_millis(1));
    }
    world.blocked.clear();
    assert!(world.run_until(70 * SECOND, World::views_agree));
}

/// Two members are missing the same events. Neither may wait for the other to obtain them.
#[test]
fn members_missing_the_same_events_report_gap_immediately() {
    let mut world = cluster(3);
    emit_more_than_a_history_holds(&mut world, &[(0, 1), (0, 2)]);
    world.run(SECOND);
    let first_gaps = &world.hosts[1].seen.gaps;
    let second_gaps = &world.hosts[2].seen.gaps;
    assert_eq!((first_gaps.len(), second_gaps.len()), (1, 1), "{first_gaps:?} {second_gaps:?}");
}

#[test]
fn events_evicted_while_a_member_was_cut_off_are_reported_as_a_gap() {
    let mut world = cluster(3);
    emit_more_than_a_history_holds(&mut world, &[(0, 2), (1, 2)]);
    world.run(10 * SECOND);
    let origin = world.life(0);
    let events = world.events(2, 0);
    let gaps = &world.hosts[2].seen.gaps;
    assert_eq!(gaps.len(), 1, "{gaps:?}");
    let (gap_origin, first, last) = gaps[0];
    assert_eq!((gap_origin, first), (origin, 1));
    assert_eq!(events, (last + 1..=2000).collect::<Vec<_>>(), "all events after the gap are delivered");
}

/// Simulates a slow repair: the only member that has the last event of a departed origin reports a gap for
/// the earlier events, and then sends up to `parts` fragments, one every six seconds.
fn receive_slow_fragments(parts: usize) -> LocalNode {
    let mut local = LocalNode::new();
    let [holder, ended] = [2, 3].map(|node| local.connect(node));
    local.receive_frame(ended, &Frame::Leave);
    let origin = life(3);
    let event = Bytes::from(event(200 << 10));
    local.receive_frame(holder, &Frame::Have(vec![(origin, 9)]));
    local.receive_frame(holder, &Frame::Gap { origin, next: 9 });
    assert!(local.outputs.contains(&Output::Gap { origin, first: 1, last: 8 }));
    let total = event.len() as u32;
    for offset in (0..event.len()).step_by(50_000).take(parts) {
        let bytes = event.slice(offset..event.len().min(offset + 50_000));
        let part = Frame::Fragment { origin, seq: 9, total, offset: offset as u32, bytes };
        local.receive_frame(holder, &part);
        for _ in 0..12 {
            local.advance(SECOND / 2);
            local.receive_frame(holder, &Frame::Heartbeat);
        }
    }
    local.receive_frame(holder, &Frame::Leave);
    local
}

#[test]
fn large_event_after_gap_is_delivered_over_slow_link() {
    let local = receive_slow_fragments(usize::MAX);
    assert!(local.outputs.iter().any(|output| matches!(output, Output::Events { first: 9, .. })));
}

#[test]
fn incomplete_event_is_dropped_when_its_source_leaves() {
    let mut local = receive_slow_fragments(2);
    assert_eq!(local.engine.history_bytes(), 100_000);
    (0..60).for_each(|_| local.advance(SECOND / 2));
    assert_eq!(local.engine.history_bytes(), 0);
}
