//! Tests calls and snapshot transfers between the members of a small cluster.

use crate::local_node::{LocalNode, claim};
use crate::world::{World, cluster, id};
use bytes::Bytes;
use devts_proto::Life;
use devts_proto::checksum::crc32c;
use devts_proto::claim::Claim;
use devts_proto::engine::{ChangeKind, Output, RequestError};
use devts_proto::wire::{Decoder, Frame, Hint, Outgoing};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn requests_are_answered_or_time_out() {
    let mut world = cluster(2);
    world.request(0, id(2), 41, SECOND);
    world.run(SECOND);
    assert_eq!(world.hosts[0].seen.replies[0].2, Ok(42));
    world.hosts[1].holds_requests = true;
    world.request(0, id(2), 41, SECOND);
    world.run(Duration::from_millis(999));
    assert_eq!(world.hosts[0].seen.replies.len(), 1);
    world.run(Duration::from_millis(2));
    assert_eq!(world.hosts[0].seen.replies[1].2, Err(RequestError::Timeout));
}

#[test]
fn cyclic_requests_fail_with_deadlock_error() {
    let mut world = cluster(3);
    for host in &mut world.hosts {
        host.holds_requests = true;
    }
    // Create a cycle: each host has a handler that waits for a reply from the next host.
    for host in 0..3u64 {
        let next = id((host + 1) % 3 + 1);
        world.request_in(host as usize, next, host, 60 * SECOND, true);
    }
    world.run(Duration::from_millis(50));
    let broken = world.hosts.iter().flat_map(|host| &host.seen.replies);
    let deadlocks = broken.filter(|reply| reply.2 == Err(RequestError::Deadlock)).count();
    assert!(deadlocks >= 1, "the deadlock must be detected long before the timeout");
}

/// The driver responds to some requests itself, even while a handler is blocked.
#[test]
fn request_handled_by_driver_does_not_deadlock() {
    let mut world = cluster(2);
    world.hosts[0].holds_requests = true;
    world.request_in(1, id(1), 7, 60 * SECOND, true);
    world.run(SECOND);
    let request = world.request_in(0, id(2), 41, SECOND, true).unwrap();
    world.run(2 * SECOND);
    assert_eq!(world.hosts[0].seen.replies, [(id(2), request, Ok(42))]);
}

#[test]
fn acyclic_request_chain_is_not_a_deadlock() {
    let mut world = cluster(3);
    for host in &mut world.hosts {
        host.holds_requests = true;
    }
    world.request_in(0, id(2), 1, 5 * SECOND, true);
    world.run(Duration::from_millis(10));
    world.request_in(1, id(3), 2, 5 * SECOND, true);
    world.run(SECOND);
    assert!(world.hosts.iter().all(|host| host.seen.replies.is_empty()));
}

/// New calls keep arriving at the stopping node, so its most recent refusal is always unacknowledged. That
/// must not block the shutdown.
#[test]
fn a_stopping_node_does_not_wait_for_calls_that_it_refused() {
    let mut world = cluster(2);
    world.run(SECOND);
    world.hosts[1].engine.refuse_calls();
    let mut flushed = 0;
    for number in 0..200 {
        world.send(0, id(2), number);
        world.run(SECOND / 1000);
        flushed += usize::from(world.hosts[1].engine.is_flushed());
    }
    assert!(flushed > 150, "{flushed}");
    assert!(world.hosts[0].seen.undeliverable > 150);
}

#[test]
fn a_snapshot_of_several_megabytes_is_transferred() {
    let mut world = cluster(2);
    world.emit(0);
    world.run(SECOND);
    let vector = world.hosts[1].engine.vector();
    world.hosts[1].engine.ask_state(id(1), 1, vector, false);
    world.drive(1);
    world.run(SECOND);
    let (_, state) = &world.hosts[1].seen.states[0];
    assert_eq!(state.len(), 3 << 20);
}

/// Covers both a new link and a schema change on an existing link.
#[test]
fn state_schema_arrives_before_snapshot() {
    let mut world = World::new(1);
    world.start(1, &[]);
    world.hosts[0].engine.set_shape("state", "u8");
    world.start(2, &[0]);
    world.run(SECOND);
    world.hosts[0].engine.set_shape("state", "u16");
    let vector = world.hosts[1].engine.vector();
    world.hosts[1].engine.ask_state(id(1), 1, vector, false);
    world.drive(0);
    world.drive(1);
    world.run(SECOND);
    assert_eq!(world.hosts[1].seen.shapes, [(id(1), "u8".into(), 0), (id(1), "u16".into(), 0)]);
    assert_eq!((world.hosts[1].seen.states.len(), world.hosts[0].seen.shapes.len()), (1, 0));
    world.hosts[0].engine.set_shape("state", &"x".repeat(1 << 20));
    world.start(3, &[0]);
    world.run(SECOND);
    assert_eq!(
        world.hosts[1].seen.shapes.last(),
        Some(&(id(1), String::new(), 1)),
        "a schema that does not fit into a frame is omitted"
    );
    assert_eq!(world.hosts[2].seen.shapes, [(id(1), String::new(), 0)]);
}

/// Also covers a membership claim that is forwarded by a third node.
#[test]
fn info_schema_arrives_before_member_info() {
    let mut world = cluster(2);
    let changes = world.hosts[1].seen.changes.len();
    world.hosts[0].engine.set_info(Bytes::from_static(&[7]));
    world.hosts[0].engine.set_shape("info", "u8");
    world.drive(0);
    world.run(SECOND);
    let updated = [(ChangeKind::Updated, id(1))];
    assert_eq!(world.hosts[1].seen.changes[changes..], updated);
    assert_eq!(world.hosts[1].seen.infos, [(id(1), "u8".into(), changes)]);
    world.blocked.extend([(0, 2)]);
    world.start(3, &[1]);
    world.run(SECOND);
    assert_eq!(world.hosts[2].seen.changes, [(ChangeKind::Joined, id(2)), (ChangeKind::Joined, id(1))]);
    assert_eq!(world.hosts[2].seen.infos, [(id(1), "u8".into(), 1)]);
}

/// Node 4 has restarted with a different info type. Node 3 was partitioned at the time, and still gossips the
/// membership claim of node 4's previous process.
#[test]
fn stale_claim_does_not_replace_current_info_schema() {
    let mut local = LocalNode::new();
    let fresh = local.connect(2);
    let returned = local.connect(3);
    for (link, boot, info, shape) in [(fresh, 2, "new", "u8"), (returned, 1, "old", "i64")] {
        let hint = Hint::Info { of: id(4), info: crc32c(0, info.as_bytes()), shape: shape.into() };
        let claim = Claim { life: Life { node: id(4), boot }, info: info.into(), ..claim(4) };
        let mut bytes = Vec::new();
        hint.encode(crc32c, &mut bytes);
        Frame::Members(vec![claim]).encode(crc32c, &mut bytes);
        local.receive(link, bytes);
    }
    let shapes = local.outputs.iter().filter_map(|output| match output {
        Output::Info { of, info, shape } => Some((*of, *info, shape.as_str())),
        _ => None,
    });
    let current = (id(4), crc32c(0, b"new"), "u8");
    assert_eq!(shapes.collect::<Vec<_>>(), [current]);
    let joiner = local.connect(5);
    let mut out = Outgoing::default();
    while local.engine.transmit(local.now, joiner, &mut out, 1 << 20) {}
    let mut decoder = Decoder::new(crc32c);
    let mut hints = Vec::new();
    decoder.greeted();
    decoder.push(out.copy_rest(0).into());
    while let Some(frame) = decoder.next().unwrap() {
        hints.extend(matches!(frame, Frame::Skipped(_)).then(|| decoder.take_hint()).flatten());
    }
    let passed_on = Hint::Info { of: current.0, info: current.1, shape: current.2.into() };
    assert!(hints.contains(&passed_on), "{hints:?}");
}

/// The snapshot includes events that the donor has not sent yet. The receiver therefore acknowledges those
/// events before they are sent, which must not count as a protocol violation.
#[test]
fn a_snapshot_may_contain_events_that_are_not_emitted_yet() {
    let mut world = cluster(3);
    world.emit(0);
    world.run(SECOND);
    world.hosts[0].ahead = 2;
    let vector = world.hosts[1].engine.vector();
    world.hosts[1].engine.ask_state(id(1), 1, vector, false);
    world.drive(1);
    world.run(SECOND);
    assert!(world.hosts.iter().all(|host| host.engine.counters().misbehaved == 0));
    (0..3).for_each(|_| _ = world.emit(0));
    world.run(SECOND);
    assert_eq!(world.events(1, 0), [1, 4], "2 and 3 are in the snapshot");
    assert_eq!(world.events(2, 0), [1, 2, 3, 4]);
    assert!(world.hosts[0].engine.is_flushed());
}

/// The driver responds immediately even though the node's handler is blocked. The deadlock probe often
/// arrives right after the request, and must not report a cycle.
#[test]
fn query_to_node_with_blocked_handler_is_not_a_deadlock() {
    let mut world = cluster(2);
    world.hosts[0].holds_requests = true;
    world.request_in(1, id(1), 0, 60 * SECOND, true);
    world.run(SECOND);
    for question in 1..=100 {
        world.request_in(0, id(2), question, SECOND, true);
        world.run(Duration::from_millis(10));
        let replies = std::mem::take(&mut world.hosts[0].seen.replies);
        assert_eq!(replies.into_iter().map(|reply| reply.2).collect::<Vec<_>>(), [Ok(question + 1)]);
    }
}
