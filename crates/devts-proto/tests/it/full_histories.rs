//! Tests several nodes that emit at full speed with small event histories. No running node may see a gap, and
//! no emitter may stall.

use crate::local_node::{LocalNode, event, life};
use crate::world::World;
use core::time::Duration;
use devts_proto::config::Config;
use devts_proto::wire::Frame;
use proptest::prelude::*;

const MILLISECOND: Duration = Duration::from_millis(1);

/// Makes each of the first `emitters` hosts emit up to six events of `size` bytes per millisecond. Returns
/// the longest time for which an emitter was blocked, in milliseconds.
fn emit_at_full_speed(world: &mut World, emitters: usize, size: usize, millis: usize) -> usize {
    let mut waits = vec![0; emitters];
    let mut longest = 0;
    for _ in 0..millis {
        for (host, wait) in waits.iter_mut().enumerate() {
            *wait += 1;
            for _ in 0..6 {
                if world.hosts[host].engine.may_emit() {
                    world.emit_sized(host, size);
                    *wait = 0;
                }
            }
            world.drive(host);
            longest = longest.max(*wait);
        }
        world.run(MILLISECOND);
    }
    longest
}

/// Returns a 24-node cluster that uses a broadcast tree and the smallest possible history.
fn small_histories() -> World {
    let mut config = Config::default();
    config.full_mesh = 9;
    config.history = 1 << 20;
    cluster(1, config, 24)
}

fn cluster(seed: u64, config: Config, count: u64) -> World {
    let mut world = World::with(seed, config);
    world.start(1, &[]);
    for node in 2..=count {
        world.start(node, &[0]);
        world.run(100 * MILLISECOND);
    }
    assert!(world.run_until(Duration::from_secs(3), World::views_agree));
    world
}

fn assert_no_event_is_missing(world: &mut World, emitters: usize) {
    world.run(Duration::from_secs(1));
    for origin in 0..emitters {
        let emitted = world.hosts[origin].engine.vector()[&world.life(origin)];
        for host in (0..world.hosts.len()).filter(|host| *host != origin) {
            assert_eq!(world.hosts[host].seen.gaps, []);
            assert_eq!(
                world.events(host, origin).len() as u64,
                emitted,
                "host {host} is missing events from host {origin}"
            );
        }
    }
}

/// The event is larger than one emitter's share of the history.
#[test]
#[ignore = "large"]
fn large_event_is_forwarded_before_eviction() {
    for dies in [false, true] {
        let mut world = small_histories();
        for host in 1..9 {
            (0..200).for_each(|_| _ = world.emit_sized(host, 1000));
            world.run(100 * MILLISECOND);
        }
        world.dialled.clear();
        world.emit_sized(0, 300 << 10);
        if dies {
            world.run_until(Duration::from_secs(1), |world| (1..24).any(|host| world.events(host, 0) == [1]));
            world.kill(0);
        }
        world.run(Duration::from_secs(15));
        for host in 1..24 {
            assert_eq!(
                (world.events(host, 0), &world.hosts[host].seen.gaps),
                (vec![1], &vec![]),
                "host {host}"
            );
        }
        let itself = crate::world::address(0);
        assert!(
            dies || !world.dialled.keys().any(|(_, address)| *address == itself),
            "no node should have to dial the emitter"
        );
    }
}

#[test]
#[ignore = "slow"]
fn emitters_at_full_speed_do_not_block_each_other() {
    for emitters in [1, 4, 8] {
        let mut world = small_histories();
        let longest = emit_at_full_speed(&mut world, emitters, 8192, 100);
        assert!(longest <= 20, "with {emitters} emitters, one was blocked for {longest} ms");
        assert_no_event_is_missing(&mut world, emitters);
    }
}

#[test]
fn repeated_acknowledgement_requests_cover_the_last_event() {
    let mut world = small_histories();
    // The first iteration builds the broadcast tree, after the idle links have been closed.
    for _ in 0..2 {
        world.run(Duration::from_secs(60));
        for _ in 0..20 {
            world.emit(0);
            world.hosts[0].engine.hasten();
            world.drive(0);
            world.run(MILLISECOND);
        }
        assert!(world.run_until(50 * MILLISECOND, |world| world.hosts[0].engine.is_flushed()));
    }
}

/// While the slow link is sending one large event, the fast link keeps receiving more of them.
#[test]
fn slow_link_pins_only_the_event_being_sent() {
    let mut config = Config::default();
    config.history = 1 << 20;
    let mut local = LocalNode::with(config);
    let [quick, narrow] = [2, 3].map(|node| local.connect(node));
    for link in [quick, narrow] {
        local.receive_frame(link, &Frame::Have(vec![(life(1), 0)]));
        local.receive_frame(link, &Frame::Credit { events: 1 << 30, calls: 0, bulk: 0 });
    }
    for seq in 1..=200 {
        local.emit(200 << 10);
        local.sent_within(narrow, 16 << 10);
        local.sent(quick);
        local.receive_frame(quick, &Frame::Have(vec![(life(1), seq)]));
        while !local.engine.may_emit() {
            local.now = local.now + 500 * MILLISECOND;
            [quick, narrow].iter().for_each(|link| local.receive_frame(*link, &Frame::Heartbeat));
            local.engine.handle_timeout(local.now);
            local.drain();
        }
    }
    let held = local.engine.history_bytes();
    assert!(held < 4 << 20, "{held}");
}

/// Both receivers have the same position, but stalled at different times.
#[test]
fn receivers_stalled_at_same_position_are_both_excluded() {
    let mut config = Config::default();
    config.history = 1 << 20;
    let mut local = LocalNode::with(config);
    let links = [2, 3].map(|node| local.connect(node));
    let emit = |local: &mut LocalNode, size: usize| {
        local.emit(size);
        local.drain();
    };
    links.iter().for_each(|link| local.receive_frame(*link, &Frame::Have(vec![(life(1), 0)])));
    (0..10).for_each(|_| emit(&mut local, 60 << 10));
    for (link, pause) in links.into_iter().zip([1000, 0]) {
        local.receive_frame(link, &Frame::Have(vec![(life(1), 1)]));
        emit(&mut local, 8);
        local.now = local.now + pause * MILLISECOND;
    }
    for _ in 0..30 {
        links.iter().for_each(|link| local.receive_frame(*link, &Frame::Heartbeat));
        local.advance(500 * MILLISECOND);
    }
    assert!(local.engine.may_emit());
}

/// Sending the event takes longer than `slow_after`.
#[test]
fn maximum_size_event_is_delivered_over_slow_link() {
    let mut local = LocalNode::new();
    let link = local.connect(2);
    local.receive_frame(link, &Frame::Have(vec![(life(1), 0)]));
    local.receive_frame(link, &Frame::Credit { events: 1 << 30, calls: 0, bulk: 0 });
    let len = event(16 << 20).len();
    local.emit(16 << 20);
    let mut received = 0;
    for _ in 0..36 {
        for frame in local.sent_within(link, 512 << 10) {
            match frame {
                Frame::Fragment { bytes, .. } => received += bytes.len(),
                Frame::Gap { .. } => panic!("the event was evicted after {received} bytes"),
                _ => {}
            }
        }
        local.now = local.now + 500 * MILLISECOND;
        local.receive_frame(link, &Frame::Heartbeat);
        local.engine.handle_timeout(local.now);
        local.drain();
    }
    assert_eq!(received, len);
}

#[test]
fn a_want_frame_acknowledges_the_events_before_it() {
    let mut local = LocalNode::new();
    let link = local.connect(2);
    let last = local.emit(0);
    assert!(!local.engine.is_flushed());
    local.receive_frame(link, &Frame::Want { origin: life(1), from: last + 1 });
    assert!(local.engine.is_flushed());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 10, max_shrink_iters: 8, ..ProptestConfig::default() })]

    /// All emitters start at once, before they know each other's load. The first burst overflows the
    /// histories, so many events have to be repaired. After that, no emitter may stall.
    #[test]
    #[ignore = "large"]
    fn all_emitters_make_progress_after_a_burst(
        seed in any::<u64>(),
        count in 2..26u64,
        emitters in 1..12usize,
        full_mesh in prop_oneof![Just(2), Just(9), Just(64)],
        history in 20..23u32,
        window in 17..23u32,
        size in prop_oneof![8..200usize, 1000..9000usize, 20_000..70_000usize],
        latency in 1..13u64,
    ) {
        // Keep the receive window large enough for the first burst to arrive within two seconds, since slower
        // receivers are excluded after `slow_after`.
        let window = 1 << window.max(history - 4);
        let history = 1 << history;
        let mut config = Config::default();
        config.full_mesh = full_mesh;
        config.history = history;
        config.receive_window = window;
        let mut world = cluster(seed, config, count);
        world.latency = Duration::from_millis(latency);
        let emitters = emitters.min(count as usize);
        emit_at_full_speed(&mut world, emitters, size, 100);
        let all_flushed = |world: &World| (0..emitters).all(|host| world.hosts[host].engine.is_flushed());
        prop_assert!(world.run_until(Duration::from_secs(4), all_flushed));
        let longest = emit_at_full_speed(&mut world, emitters, size, 100);
        // In the worst case, a full history has to cross each link one window at a time, and each window
        // takes up to two round trips. In a broadcast tree, it crosses up to three links in sequence.
        let turns = 1 + history / window;
        let links = if count as usize > full_mesh { 3 } else { 1 };
        let most = 20 + turns * links * 4 * latency as usize;
        prop_assert!(longest <= most, "an emitter was blocked for {longest} ms");
        assert_no_event_is_missing(&mut world, emitters);
    }

    /// Even when the histories are full, they must still hold the events that a node missed by the time it
    /// reconnects.
    #[test]
    #[ignore = "large"]
    fn brief_disconnects_lose_no_events_under_load(
        seed in any::<u64>(),
        count in 3..20u64,
        emitters in 1..8usize,
        full_mesh in prop_oneof![Just(2), Just(9), Just(64)],
        history in 20..23u32,
        size in prop_oneof![8..200usize, 1000..9000usize, 20_000..40_000usize],
        latency in 1..13u64,
        cuts in proptest::collection::vec((0..20usize, 0..20usize, 1..30usize), 1..8),
    ) {
        let mut config = Config::default();
        config.full_mesh = full_mesh;
        config.history = 1 << history;
        let mut world = cluster(seed, config, count);
        world.latency = Duration::from_millis(latency);
        let emitters = emitters.min(count as usize);
        emit_at_full_speed(&mut world, emitters, size, 20);
        for (a, b, millis) in cuts {
            emit_at_full_speed(&mut world, emitters, size, millis);
            world.break_streams(a % count as usize, b % count as usize);
        }
        emit_at_full_speed(&mut world, emitters, size, 30);
        world.run(Duration::from_secs(5));
        assert_no_event_is_missing(&mut world, emitters);
    }
}

/// The first burst overflows the histories, so forwarders evict events before they have sent them.
#[test]
fn events_evicted_by_one_forwarder_are_fetched_from_another() {
    let mut config = Config::default();
    config.full_mesh = 2;
    config.history = 1 << 20;
    let mut world = cluster(1, config, 7);
    world.latency = 3 * MILLISECOND;
    let longest = emit_at_full_speed(&mut world, 7, 21_840, 100);
    assert!(longest <= 20, "an emitter was blocked for {longest} ms");
    assert_no_event_is_missing(&mut world, 7);
}

#[test]
fn broken_links_lose_no_events_while_histories_are_full() {
    let mut config = Config::default();
    config.full_mesh = 2;
    config.history = 1 << 20;
    let mut world = cluster(14, config, 6);
    emit_at_full_speed(&mut world, 4, 2000, 20);
    world.run(Duration::from_secs(1));
    for round in 0..30 {
        emit_at_full_speed(&mut world, 4, 2000, 10);
        world.break_streams(round % 6, (round + 1 + round / 6) % 6);
    }
    world.run(Duration::from_secs(5));
    assert_no_event_is_missing(&mut world, 4);
}

/// Credit is scarce, so each node's own events compete with forwarded events for its links.
#[test]
fn emitting_forwarder_does_not_block_other_emitters() {
    let mut config = Config::default();
    config.full_mesh = 2;
    config.history = 4 << 20;
    config.receive_window = 128 << 10;
    let mut world = cluster(1108, config, 8);
    let longest = emit_at_full_speed(&mut world, 4, 39_153, 300);
    assert!(longest <= 100, "an emitter was blocked for {longest} ms");
    assert_no_event_is_missing(&mut world, 4);
}
