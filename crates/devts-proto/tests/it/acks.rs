//! Tests the timing of acknowledgements. They are piggybacked on other frames, sent immediately if a caller
//! is waiting, and otherwise delayed and batched.

use crate::world::{World, cluster, id};
use devts_proto::Config;
use devts_proto::engine::CallError;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn acks_are_piggybacked_on_requests_and_replies() {
    let mut world = cluster(2);
    world.run(SECOND);
    let before = world.hosts[0].writes + world.hosts[1].writes;
    for number in 0..100 {
        world.request(0, id(2), number, SECOND);
        world.run(3 * world.latency);
    }
    assert_eq!(world.hosts[0].seen.replies.len(), 100);
    let writes = world.hosts[0].writes + world.hosts[1].writes - before;
    assert!((200..=210).contains(&writes), "{writes} writes; expected 200 plus a few heartbeats");
}

#[test]
fn confirmed_send_completes_after_one_round_trip() {
    let mut world = cluster(2);
    world.run(SECOND);
    for receipt in 0..3 {
        let sent = world.now;
        world.hosts[0].engine.send_confirmed(id(2), 0, &[0; 8], receipt).unwrap();
        world.drive(0);
        world.run(SECOND / 10);
        let delivered = sent + 2 * world.latency;
        assert_eq!(world.hosts[0].seen.receipts.last(), Some(&(receipt, delivered)));
    }
}

#[test]
fn full_session_regains_capacity_after_one_round_trip() {
    let mut config = Config::default();
    config.session = 128 << 10;
    let mut world = World::with(1, config);
    world.start_nodes(2);
    world.run(SECOND);
    for _ in 0..5 {
        let refused =
            (0..200).map(|_| world.hosts[0].engine.send(id(2), 0, &[0; 1000])).find_map(Result::err);
        assert_eq!(refused, Some(CallError::Full));
        let full = world.now;
        let capacity_signals = world.hosts[0].seen.capacity_signals;
        world.drive(0);
        while world.hosts[0].seen.capacity_signals == capacity_signals {
            world.run(Duration::from_millis(1));
            assert!(
                world.now <= full + 3 * world.latency,
                "the session is still full after {:?}",
                world.now.since(full)
            );
        }
    }
}

#[test]
fn position_exchange_traffic_does_not_grow_under_load() {
    let mut world = cluster(3);
    world.latency = Duration::from_millis(50);
    world.run(SECOND);
    let mut minute = || {
        let before = world.hosts[1].writes + world.hosts[2].writes;
        for _ in 0..6_000 {
            world.emit(0);
            world.run(Duration::from_millis(10));
        }
        world.hosts[1].writes + world.hosts[2].writes - before
    };
    let writes = [minute(), minute(), minute()];
    assert!(writes[2] <= writes[0] + writes[0] / 20, "{writes:?} writes in each minute");
}
