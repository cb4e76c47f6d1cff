//! Tests of the outbox's limits and of the positions that it reports.

use super::{Bounds, CREDIT, Caller, Gate, OVERHEAD, Outbox, Own, Refused, Shut};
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
fn outside_callers_wait_at_the_soft_bound_and_turns_get_full_at_the_hard_one() {
    let (mut outbox, mut key) = (outbox(), None);
    let event = "x".repeat(93);
    assert!(outbox.emit(0, &event, false, outside(&mut key)).unwrap().0, "the first wakes the driver");
    assert!(matches!(outbox.emit(0, &event, false, outside(&mut key)), Err(Refused::Wait)));
    assert!(!outbox.emit(0, &event, false, Caller::Turn).unwrap().0);
    assert!(matches!(outbox.emit(0, &event, false, Caller::Turn), Err(Refused::Full)));
    outbox.swap(&mut Commands::default(), Some(&mut Vec::new()));
    assert!(outbox.emit(0, &event, false, outside(&mut key)).is_ok());
    assert_eq!(outbox.count(), 3);
}

#[test]
fn calls_are_bounded_per_peer() {
    let (mut outbox, mut key) = (outbox(), None);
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
    assert!(matches!(send(&mut outbox, a), Err(Refused::Wait)), "the engine has not accepted it");
    outbox.release([(a, 121 + OVERHEAD)].into_iter());
    assert!(send(&mut outbox, a).unwrap());
}

#[test]
fn the_outbox_counts_own_events_in_the_state() {
    let mut outbox = outbox();
    let emit = |outbox: &mut Outbox, to_self| outbox.emit(0, &1u8, to_self, Caller::Turn).unwrap().2.len();
    let bytes = emit(&mut outbox, true);
    emit(&mut outbox, true);
    assert_eq!((outbox.least_position(), outbox.exact_position()), (0, Some(0)));
    outbox.release_own(Own::Events { bytes, last: 1 });
    assert_eq!((outbox.least_position(), outbox.exact_position()), (1, Some(1)));
    emit(&mut outbox, false);
    assert_eq!(
        (outbox.least_position(), outbox.exact_position()),
        (1, None),
        "the third is, the second is not"
    );
    outbox.release_own(Own::Events { bytes, last: 2 });
    assert_eq!((outbox.least_position(), outbox.exact_position()), (3, Some(3)));
}

#[test]
fn empty_messages_are_bounded_too() {
    let (mut outbox, mut key) = (outbox(), None);
    let to = NodeId::new(1).unwrap();
    let mut send = || outbox.call((to, 0), &(), &mut Some(CallKind::Send(None)), outside(&mut key));
    assert!((0..3).any(|_| matches!(send(), Err(Refused::Wait))));
    assert!((0..3).any(|_| matches!(outbox.call_self(&(), false, outside(&mut key)), Err(Refused::Wait))));
}

#[test]
fn only_much_credit_wakes_the_driver() {
    let (mut outbox, mut consumed) = (outbox(), Consumed::default());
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
    let (mut outbox, mut key) = (outbox(), None);
    outbox.set_gate(Gate::Restoring, true);
    assert!(matches!(outbox.emit(0, &1u8, false, outside(&mut key)), Err(Refused::Wait)));
    assert!(outbox.emit(0, &1u8, false, Caller::Turn).is_ok());
    outbox.shut(Shut::Outside);
    assert!(matches!(outbox.emit(0, &1u8, false, outside(&mut key)), Err(Refused::Stopped)));
    assert!(outbox.emit(0, &1u8, false, Caller::Turn).is_ok());
    outbox.shut(Shut::All);
    assert!(matches!(outbox.emit(0, &1u8, false, Caller::Turn), Err(Refused::Stopped)));
}

#[test]
fn messages_to_this_node_itself_are_bounded() {
    let (mut outbox, mut key) = (outbox(), None);
    let body = outbox.call_self(&"x".repeat(120), false, outside(&mut key)).unwrap();
    assert!(matches!(outbox.call_self(&1u8, false, outside(&mut key)), Err(Refused::Wait)));
    assert!(matches!(outbox.emit(0, &1u8, true, outside(&mut key)), Err(Refused::Wait)));
    assert_eq!(outbox.exact_position(), Some(0), "only what others get too has a number");
    outbox.release_own(Own::Call(body.len()));
    assert!(outbox.emit(0, &1u8, false, outside(&mut key)).is_ok());
    assert!(outbox.emit(0, &1u8, true, outside(&mut key)).is_ok());
    assert_eq!((outbox.count(), outbox.exact_position(), outbox.least_position()), (2, Some(1), 1));
}
