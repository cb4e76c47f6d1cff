//! Tests the statistics that an engine reports: its queues, the lag of its peers, and its parent for each
//! origin.

use crate::world::{World, cluster, id};
use devts_proto::Config;
use devts_proto::engine::{Lag, PeerStats, Queue, Way};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn queue(world: &World, host: usize, name: &str) -> Queue {
    world.hosts[host].engine.queues().into_iter().find(|queue| queue.name == name).unwrap()
}

fn peer(world: &World, host: usize, node: u64) -> PeerStats {
    world.hosts[host].engine.peers(world.now).find(|peer| peer.node == id(node)).unwrap()
}

#[test]
fn the_lag_of_a_stalled_receiver_is_reported() {
    let mut world = cluster(2);
    world.run(SECOND);
    world.hosts[1].handlers_stalled = true;
    for _ in 0..90 {
        world.emit_sized(0, 60 << 10);
        world.send(0, id(2), 7);
        world.run(Duration::from_millis(10));
    }
    let behind = peer(&world, 0, 2);
    let lag = behind.lag.unwrap();
    assert!((1..90).contains(&lag.events) && lag.bytes >= lag.events * (60 << 10), "{behind:?}");
    let unacknowledged = queue(&world, 0, "unacknowledged");
    assert!(
        unacknowledged.held as u64 >= lag.events * (60 << 10) && unacknowledged.bound == Some(8 << 20),
        "{unacknowledged:?}"
    );
    let window = queue(&world, 1, "events received");
    assert!(window.fullest > 4_000_000 && window.fullest <= 4 << 20, "{window:?}");
    assert_eq!(
        peer(&world, 1, 1).unhandled,
        window.fullest,
        "only events are unhandled, since calls are consumed"
    );
}

#[test]
fn retransmitted_events_and_calls_are_counted() {
    let mut world = cluster(2);
    world.run(SECOND);
    assert_eq!(peer(&world, 0, 2).events_resent, 0);
    world.blocked = [(0, 1)].into();
    for number in 0..10 {
        world.emit(0);
        world.send(0, id(2), number);
    }
    world.run(SECOND / 10);
    assert_eq!(peer(&world, 0, 2).lag, Some(Lag::new(10, peer(&world, 0, 2).lag.unwrap().bytes)));
    assert!(queue(&world, 0, "session").held > 0);
    world.blocked.clear();
    world.break_streams(0, 1);
    world.run(5 * SECOND);
    let peer = peer(&world, 0, 2);
    assert_eq!((peer.lag, peer.calls, peer.events_resent), (Some(Lag::default()), 0, 10), "{peer:?}");
    assert!(peer.bytes_resent > 0 && peer.way == Way::Stream, "{peer:?}");
    assert_eq!(world.events(1, 0), (1..=10).collect::<Vec<_>>());
    assert_eq!([queue(&world, 0, "session").held, queue(&world, 0, "unacknowledged").held], [0, 0]);
}

#[test]
fn requests_beyond_the_bound_are_refused_and_counted() {
    let mut world = cluster(2);
    world.run(SECOND);
    world.hosts[1].holds_requests = true;
    for number in 0..300 {
        world.request(0, id(2), number, 20 * SECOND).unwrap();
    }
    world.run(SECOND);
    let requests = queue(&world, 1, "requests");
    assert_eq!((requests.held, requests.bound, requests.refused), (256, Some(256), 44));
    assert_eq!(world.hosts[1].engine.counters().requests_busy, 44);
}

#[test]
fn channels_beyond_the_bound_are_refused_and_counted() {
    let mut world = cluster(2);
    world.run(SECOND);
    for _ in 0..1030 {
        world.hosts[0].engine.open(id(2), 0, b"").unwrap();
    }
    world.run(SECOND);
    assert_eq!(queue(&world, 1, "channels received").refused, 6);
    assert_eq!(world.hosts[1].engine.counters().channels_refused, 6);
}

#[test]
fn the_relay_of_a_link_is_reported() {
    let mut world = cluster(3);
    world.run(SECOND);
    world.blocked = [(0, 1)].into();
    world.run(20 * SECOND);
    assert_eq!(peer(&world, 0, 2).way, Way::Through(vec![id(3)]));
    assert_eq!(peer(&world, 1, 1).way, Way::Through(vec![id(3)]));
    assert_eq!(peer(&world, 0, 3).way, Way::Stream);
}

/// In a broadcast tree, most events arrive through a forwarder, and only neighbours send acknowledgements.
#[test]
#[ignore = "slow"]
fn the_parent_of_each_origin_is_reported() {
    let mut config = Config::default();
    config.full_mesh = 9;
    let mut world = World::with(1, config);
    world.start(1, &[]);
    for node in 2..=40 {
        world.start(node, &[0]);
        world.run(SECOND / 10);
    }
    world.run(5 * SECOND);
    for _ in 0..20 {
        (0..40).for_each(|host| _ = world.emit(host));
        world.run(SECOND / 10);
    }
    let engine = &world.hosts[0].engine;
    let feeds: Vec<_> = engine.feeds().collect();
    assert_eq!(feeds.len(), 39);
    assert!(feeds.iter().all(|feed| engine.is_linked(feed.by)), "a parent is always linked");
    let direct = feeds.iter().filter(|feed| feed.by == feed.origin).count();
    assert!((4..30).contains(&direct), "{direct} of 39 origins are neighbours");
    let near = engine.peers(world.now).filter(|peer| peer.lag.is_some()).count();
    assert!((8..30).contains(&near), "{near} peers send acknowledgements to this node");
}

/// Events retained for a failed member are only evicted when the history is full.
#[test]
fn evicted_events_are_counted() {
    let mut config = Config::default();
    config.history = 1 << 20;
    let mut world = World::with(1, config);
    world.start_nodes(3);
    world.run(SECOND);
    world.kill(2);
    for number in 1..=40 {
        world.emit_sized(0, 60 << 10);
        world.run(SECOND / 10);
        let history = queue(&world, 0, "history");
        assert!(history.held <= 1 << 20, "{history:?}");
        assert!(history.dropped == 0 || number > 8, "{history:?} after {number}");
    }
    let history = queue(&world, 0, "history");
    let failed_peer = peer(&world, 0, 3);
    assert!((20..40).contains(&history.dropped), "{history:?}");
    assert!(!failed_peer.is_member && failed_peer.lag.unwrap().events == 40, "{failed_peer:?}");
}
