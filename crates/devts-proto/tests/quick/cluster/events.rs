//! Tests events in small clusters: delivery, acknowledgements, stalled receivers and the expiry of origins.

use crate::world::{World, cluster, id};
use devts_proto::Config;
use devts_proto::engine::ChangeKind;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn events_reach_every_member_once_and_in_order() {
    let mut world = cluster(4);
    for _ in 0..100 {
        for host in 0..4 {
            world.emit(host);
        }
    }
    world.run(SECOND);
    for host in 0..4 {
        for origin in (0..4).filter(|origin| *origin != host) {
            assert_eq!(world.events(host, origin), (1..=100).collect::<Vec<_>>());
        }
    }
}

#[test]
fn large_event_and_its_successor_are_delivered() {
    let mut world = cluster(3);
    world.emit_sized(0, 16 << 20);
    world.emit(0);
    world.run(5 * SECOND);
    for host in 1..3 {
        assert_eq!(world.events(host, 0), [1, 2]);
        assert_eq!(world.hosts[host].seen.large, 1);
    }
}

/// The initial credit of a link must cover a batch of events of the maximum size.
#[test]
fn initial_credit_covers_maximum_size_run() {
    for len in [60 << 10, 64 << 10, 65 << 10] {
        let mut world = cluster(2);
        world.emit_sized(0, len);
        assert!(world.run_until(SECOND, |world| world.events(1, 0).len() == 1), "{len}");
    }
}

/// The receive window fills up halfway through an event. The receiver must still accept the remaining
/// fragments.
#[test]
fn partially_received_event_completes_when_window_is_full() {
    let mut world = cluster(2);
    world.run(SECOND);
    // Stall the handlers, so that the first event keeps occupying most of the window.
    world.hosts[1].handlers_stalled = true;
    world.emit_sized(0, 3500 << 10);
    world.emit_sized(0, 4 << 20);
    world.run(SECOND);
    assert_eq!(world.hosts[1].engine.counters().misbehaved, 0);
    assert_eq!(world.events(1, 0), [1, 2]);
}

#[test]
fn a_healed_partition_merges_and_loses_no_event() {
    let mut world = cluster(5);
    world.run(SECOND);
    world.emit(0);
    world.blocked = [(0, 3), (0, 4), (1, 3), (1, 4), (2, 3), (2, 4)].into();
    world.run(300 * SECOND);
    assert_eq!((world.view(0).len(), world.view(4).len()), (3, 2));
    for host in 0..5 {
        world.emit(host);
    }
    world.blocked.clear();
    assert!(world.run_until(66 * SECOND, World::views_agree));
    world.run(SECOND);
    for host in 1..5 {
        assert_eq!(world.events(host, 0), [1, 2]);
        assert!(world.hosts[host].seen.changes.iter().any(|(kind, _)| *kind == ChangeKind::Rejoined));
    }
    assert_eq!(world.events(0, 4), [1]);
}

/// A node joins the minority side of a partition. It must retain its events even for the members on the other
/// side, which had been removed from the view before it joined.
#[test]
fn events_from_joiner_in_minority_partition_are_delivered_after_heal() {
    let mut world = cluster(5);
    world.blocked = [(0, 3), (0, 4), (1, 3), (1, 4), (2, 3), (2, 4)].into();
    world.run(10 * SECOND);
    let joiner = world.start(6, &[4]);
    world.blocked.extend([(0, joiner), (1, joiner), (2, joiner)]);
    world.run(10 * SECOND);
    assert_eq!(world.view(joiner).len(), 3);
    world.emit(joiner);
    world.run(60 * SECOND);
    world.blocked.clear();
    assert!(world.run_until(66 * SECOND, World::views_agree));
    world.emit(joiner);
    world.run(SECOND);
    for host in 0..5 {
        assert_eq!(world.events(host, joiner), [1, 2], "at host {host}");
        assert_eq!(world.hosts[host].seen.gaps, []);
    }
    let rejoined = world.hosts[joiner].seen.changes.iter().any(|(kind, _)| *kind == ChangeKind::Rejoined);
    assert!(!rejoined, "the joiner must see the majority as new members");
}

/// In a cluster of 30, most pairs of members do not observe each other, so the broken paths go unnoticed
/// while they are idle.
#[test]
fn unnoticed_partial_partition_loses_no_messages() {
    let mut world = cluster(30);
    world.run(20 * SECOND);
    world.blocked = (20..30).map(|host| (0, host)).collect();
    world.run(30 * SECOND);
    assert!((0..30).all(|host| world.view(host).len() == 30));
    world.emit(0);
    (20..30).for_each(|host| assert!(world.send(0, id(host + 1), host)));
    world.run(5 * SECOND);
    for host in 20..30 {
        assert_eq!(world.events(host, 0), [1], "{host}");
        assert_eq!(world.hosts[host].seen.sends.len(), 1, "{host}");
    }
}

/// Calls must be acknowledged within 50 ms, because a caller may be waiting, and events within 300 ms.
#[test]
fn acknowledgements_are_sent_without_other_traffic() {
    let mut config = Config::default();
    config.heartbeat = 20 * SECOND;
    config.grace = 20 * SECOND;
    config.redial_after = 40 * SECOND;
    config.silent_after = 60 * SECOND;
    let mut world = World::with(2, config);
    world.start_nodes(2);
    world.run(5 * SECOND);
    let acknowledged = |world: &World| world.hosts[0].engine.is_flushed();
    assert!(world.send(0, id(2), 1));
    assert!(!acknowledged(&world));
    assert!(world.run_until(Duration::from_millis(50), acknowledged));
    world.emit(0);
    assert!(world.run_until(Duration::from_millis(300), acknowledged));
}

/// The last events are still waiting for credit when the acknowledgement is requested.
#[test]
fn an_acknowledgement_request_covers_all_emitted_events() {
    let mut config = Config::default();
    config.receive_window = 128 << 10;
    let mut world = World::with(2, config);
    world.start_nodes(2);
    assert!(world.run_until(SECOND, World::views_agree));
    world.run(SECOND);
    for _ in 0..25 {
        world.emit_sized(0, 8 << 10);
    }
    world.hosts[0].engine.hasten();
    world.drive(0);
    assert!(world.run_until(Duration::from_millis(50), |world| world.hosts[0].engine.is_flushed()));
}

/// The receivers stall at different times, but must be excluded together.
#[test]
fn several_stalled_receivers_delay_an_emitter_only_once() {
    let mut config = Config::lan();
    config.history = 1 << 20;
    config.receive_window = 128 << 10;
    let mut world = World::with(1, config);
    world.start(1, &[]);
    for node in 2..6 {
        world.start(node, &[0]);
        world.run(SECOND);
    }
    let mut waited = Duration::ZERO;
    let mut stalled = 2;
    for round in 0..20_000 {
        if round % 20 == 0 && stalled < 5 {
            world.hosts[stalled].handlers_stalled = true;
            stalled += 1;
        }
        if world.hosts[0].engine.may_emit() {
            world.emit_sized(0, 1000);
        } else {
            waited += SECOND / 1000;
        }
        world.drive(0);
        world.run(SECOND / 1000);
    }
    assert!(waited < 7 * SECOND, "{waited:?}");
}

#[test]
fn a_receiver_that_stops_reading_is_excluded() {
    let mut world = cluster(3);
    world.hosts[2].handlers_stalled = true;
    let mut sent = 0;
    for _ in 0..3000 {
        if world.hosts[0].engine.may_emit() {
            world.emit_sized(0, 16 << 10);
            sent += 1;
        }
        world.run(Duration::from_millis(5));
    }
    assert!(sent > 1000, "the emitter stops waiting for the stalled receiver: {sent}");
    assert_eq!(world.events(1, 0).len(), sent, "the healthy receiver gets all events");
    assert!(world.hosts[0].engine.history_bytes() < 24 << 20, "memory stays bounded");
    let got = world.events(2, 0).len();
    assert!(got < sent);
}

/// Returns a cluster of three nodes with `forget_after` set to one minute.
fn three_nodes_that_forget() -> World {
    let mut config = Config::lan();
    config.forget_after = 60 * SECOND;
    let mut world = World::with(1, config);
    world.start(1, &[]);
    for node in 2..4 {
        world.start(node, &[0]);
        world.run(SECOND);
    }
    world
}

/// Once a departed origin has been garbage-collected, no node may advertise its position again. Otherwise
/// later joiners would request its events and report a gap. This covers a node that joined before the garbage
/// collection, and a node that restores a snapshot with the origin's events.
#[test]
fn a_forgotten_origin_is_not_advertised_again() {
    for pause in [40 * SECOND, 70 * SECOND] {
        let mut world = three_nodes_that_forget();
        let gone = world.life(2);
        (0..3).for_each(|_| _ = world.emit(2));
        world.run(SECOND);
        let known = world.hosts[0].engine.vector();
        world.leave(2);
        world.run(pause);
        let early = world.start(4, &[0]);
        world.run(pause);
        let late = world.start(5, &[0]);
        world.run(130 * SECOND);
        let hosts = [0, 1, early, late];
        let knows = |world: &World, host: usize| world.hosts[host].engine.vector().contains_key(&gone);
        assert!(hosts.iter().all(|host| !knows(&world, *host)), "{pause:?}");
        let now = world.now;
        world.hosts[0].engine.restored(now, &known);
        world.drive(0);
        world.run(90 * SECOND);
        for host in hosts {
            assert_eq!(world.hosts[host].seen.gaps, [], "host {host}, {pause:?}");
        }
    }
}

/// A joiner receives the position of a departed origin together with the time since its departure. The joiner
/// therefore garbage-collects the origin at the same time as the other members.
#[test]
fn departed_origin_is_forgotten_despite_churn() {
    let mut world = three_nodes_that_forget();
    let gone = world.life(2);
    world.emit(2);
    world.run(SECOND);
    world.leave(2);
    let mut running = vec![0, 1];
    for node in 4..8 {
        world.run(30 * SECOND);
        running.push(world.start(node, &running));
        world.run(5 * SECOND);
        world.leave(running.remove(0));
    }
    assert!(running.iter().all(|host| !world.hosts[*host].engine.vector().contains_key(&gone)));
}

/// The node has never emitted an event, and is partitioned for longer than `forget_after`.
#[test]
fn origin_returning_after_long_partition_is_not_forgotten() {
    let mut world = three_nodes_that_forget();
    let silent = world.life(2);
    world.blocked = [(0, 2), (1, 2)].into();
    world.run(80 * SECOND);
    world.blocked.clear();
    world.run(150 * SECOND);
    assert_eq!(world.view(0).len(), 3);
    assert!((0..2).all(|host| !world.hosts[host].seen.forgotten.contains(&silent)));
}

#[test]
fn an_origin_that_failed_long_ago_is_forgotten() {
    let mut config = Config::default();
    config.forget_after = 60 * SECOND;
    let mut world = World::with(1, config);
    world.start_nodes(3);
    world.run(SECOND);
    world.emit(2);
    world.run(SECOND);
    let gone = world.life(2);
    world.kill(2);
    world.run(100 * SECOND);
    assert!(world.hosts[0].engine.vector().contains_key(&gone), "late duplicates must still be recognized");
    world.run(40 * SECOND);
    assert!(!world.hosts[0].engine.vector().contains_key(&gone));
    assert!(world.views_agree());
}
