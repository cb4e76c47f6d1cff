//! Tests of the outbox's limits, and of how it tracks which of the node's own events have been applied.

use super::{Bounds, CREDIT, Caller, Gate, HandledOwn, OVERHEAD, Outbox, Refused, ShutdownStage};
use crate::queues::command::{CallKind, Command, Commands, Consumed};
use devts_proto::NodeId;
use std::task::Waker;

fn outbox() -> Outbox {
    Outbox::new(Bounds { soft: 100, hard: 200, message: 1000 })
}

fn outside(key: &mut Option<u64>) -> Caller<'_> {
    Caller::Outside { key, waker: Waker::noop() }
}

#[test]
fn callers_wait_at_the_soft_limit_and_turns_fail_at_the_hard_limit() {
    let mut outbox = outbox();
    let mut key = None;
    let event = "x".repeat(93);
    assert!(
        outbox.emit(0, &event, false, outside(&mut key)).unwrap().0,
        "the first event should wake the driver"
    );
    assert!(matches!(outbox.emit(0, &event, false, outside(&mut key)), Err(Refused::Wait)));
    assert!(!outbox.emit(0, &event, false, Caller::Turn).unwrap().0);
    assert!(matches!(outbox.emit(0, &event, false, Caller::Turn), Err(Refused::Full)));
    outbox.swap(&mut Commands::default(), Some(&mut Vec::new()));
    assert!(outbox.emit(0, &event, false, outside(&mut key)).is_ok());
    assert_eq!(outbox.count(), 3);
}

#[test]
fn calls_are_bounded_per_peer() {
    let mut outbox = outbox();
    let mut key = None;
    let [a, b] = [1, 2].map(|number| NodeId::new(number).unwrap());
    let event = "x".repeat(120);
    let mut send = |outbox: &mut Outbox, to| {
        outbox.call((to, 0), &event, &mut Some(CallKind::Send(None)), outside(&mut key))
    };
    assert!(send(&mut outbox, a).unwrap());
    assert!(matches!(send(&mut outbox, a), Err(Refused::Wait)));
    assert!(!send(&mut outbox, b).unwrap());
    let mut queue = Commands::default();
    outbox.swap(&mut queue, None);
    assert!(matches!(&queue.list[1], Command::Call { body, .. } if *body == (121..242)));
    assert!(
        matches!(send(&mut outbox, a), Err(Refused::Wait)),
        "the engine has not accepted the first call yet"
    );
    outbox.release([(a, 121 + OVERHEAD)].into_iter());
    assert!(send(&mut outbox, a).unwrap());
}

#[test]
fn position_tracks_which_own_events_are_applied() {
    let mut outbox = outbox();
    let emit = |outbox: &mut Outbox, to_self| outbox.emit(0, &1u8, to_self, Caller::Turn).unwrap().2.len();
    let bytes = emit(&mut outbox, true);
    emit(&mut outbox, true);
    assert_eq!((outbox.least_position(), outbox.exact_position()), (0, Some(0)));
    outbox.release_own(HandledOwn::Events { bytes, last: 1 });
    assert_eq!((outbox.least_position(), outbox.exact_position()), (1, Some(1)));
    emit(&mut outbox, false);
    assert_eq!(
        (outbox.least_position(), outbox.exact_position()),
        (1, None),
        "event 3 is applied, but event 2 is not"
    );
    outbox.release_own(HandledOwn::Events { bytes, last: 2 });
    assert_eq!((outbox.least_position(), outbox.exact_position()), (3, Some(3)));
}

#[test]
fn empty_messages_are_bounded_too() {
    let mut outbox = outbox();
    let mut key = None;
    let to = NodeId::new(1).unwrap();
    let mut send = || outbox.call((to, 0), &(), &mut Some(CallKind::Send(None)), outside(&mut key));
    assert!((0..3).any(|_| matches!(send(), Err(Refused::Wait))));
    assert!((0..3).any(|_| matches!(outbox.call_self(&(), false, outside(&mut key)), Err(Refused::Wait))));
}

#[test]
fn credit_wakes_the_driver_only_above_the_threshold() {
    let mut outbox = outbox();
    let mut consumed = Consumed::default();
    let [a, b] = [1, 2].map(|number| NodeId::new(number).unwrap());
    let mut takes = |via, events, calls| {
        consumed.add(via, events, calls);
        outbox.return_credit(&mut consumed)
    };
    assert_eq!([takes(a, 10, 1), takes(b, CREDIT, 0), takes(a, CREDIT, 0)], [false, true, false]);
    let mut queue = Commands::default();
    outbox.swap(&mut queue, None);
    assert_eq!(queue.consumed.drain().collect::<Vec<_>>(), [(a, 10 + CREDIT, 1), (b, CREDIT, 0)]);
    assert!(!outbox.return_credit(&mut Consumed::default()));
}

#[test]
fn a_gate_blocks_outside_callers_until_the_node_stops() {
    let mut outbox = outbox();
    let mut key = None;
    outbox.set_gate(Gate::Restoring, true);
    assert!(matches!(outbox.emit(0, &1u8, false, outside(&mut key)), Err(Refused::Wait)));
    assert!(outbox.emit(0, &1u8, false, Caller::Turn).is_ok());
    outbox.shut(ShutdownStage::ExternalRefused);
    assert!(matches!(outbox.emit(0, &1u8, false, outside(&mut key)), Err(Refused::Stopped)));
    assert!(outbox.emit(0, &1u8, false, Caller::Turn).is_ok());
    outbox.shut(ShutdownStage::DispatchExited);
    assert!(matches!(outbox.emit(0, &1u8, false, Caller::Turn), Err(Refused::Stopped)));
}

#[test]
fn messages_to_this_node_itself_are_bounded() {
    let mut outbox = outbox();
    let mut key = None;
    let body = outbox.call_self(&"x".repeat(120), false, outside(&mut key)).unwrap();
    assert!(matches!(outbox.call_self(&1u8, false, outside(&mut key)), Err(Refused::Wait)));
    assert!(matches!(outbox.emit(0, &1u8, true, outside(&mut key)), Err(Refused::Wait)));
    assert_eq!(outbox.exact_position(), Some(0), "a call to this node itself has no sequence number");
    outbox.release_own(HandledOwn::Call(body.len()));
    assert!(outbox.emit(0, &1u8, false, outside(&mut key)).is_ok());
    assert!(outbox.emit(0, &1u8, true, outside(&mut key)).is_ok());
    assert_eq!((outbox.count(), outbox.exact_position(), outbox.least_position()), (2, Some(1), 1));
}
