//! Compares [`Unread`] with a model in which each event has one condition.

use super::{Bytes, Gaps, KeptEvent, Life, MAX_KEPT_BYTES, MAX_KEPT_STATES, Unread};
use devts_proto::NodeId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    Absent,
    Kept,
    Partial,
    Complete,
}
use Condition::{Absent, Complete, Kept, Partial};

fn event(number: u64) -> KeptEvent {
    let origin = Life { node: NodeId::new(1).unwrap(), boot: 2 };
    let body = Bytes::from_static(b"body");
    KeptEvent {
        origin,
        number,
        name: "a".into(),
        version: 3,
        codec: 0,
        fingerprint: 4,
        body,
        is_tried: false,
    }
}

fn replica(conditions: [Condition; 3]) -> (Unread, Gaps) {
    let mut unread = Unread::default();
    let mut events = Gaps::default();
    for (number, condition) in (1..).zip(conditions) {
        match condition {
            Absent => continue,
            Kept => assert!(unread.keep(event(number))),
            Partial => unread.add_partial(event(number).range()),
            Complete => {}
        }
        events.add(event(number).range());
    }
    (unread, events)
}

#[test]
fn merge_gives_each_event_the_better_condition_and_keeps_it_at_most_once() {
    let conditions = |bits: usize| [0, 2, 4].map(|at| [Absent, Kept, Partial, Complete][bits >> at & 3]);
    for (left, right) in (0..4096).map(|bits| (conditions(bits), conditions(bits >> 6))) {
        let (mut merged, our_events) = replica(left);
        let (theirs, their_events) = replica(right);
        merged.merged(&our_events, theirs, &their_events);
        let (expected, _) = replica([0, 1, 2].map(|at| left[at].max(right[at])));
        let summary = |unread: Unread| (unread.kept(), unread.bytes, unread.partial);
        assert_eq!(summary(merged), summary(expected), "{left:?} and {right:?}");
    }
}

#[test]
fn event_beyond_the_bound_becomes_partial() {
    let mut unread = Unread::default();
    let large = |number| KeptEvent { body: vec![0; MAX_KEPT_BYTES / 2].into(), ..event(number) };
    assert_eq!([unread.keep(large(1)), unread.keep(large(2))], [true, false]);
    assert_eq!((unread.kept().count(), unread.partial.count()), (1, 1));
}

#[test]
fn merges_keep_the_number_of_partial_ranges_bounded() {
    let mut ours = Unread::default();
    let mut our_events = Gaps::default();
    for number in (1..3000).step_by(2) {
        let events = Gaps::from_iter([event(number).range()]);
        let mut theirs = Unread::default();
        theirs.add_partial(event(number).range());
        ours.merged(&our_events, theirs, &events);
        our_events.extend([event(number).range(), event(number + 1).range()]);
    }
    assert_eq!(ours.partial.iter().count(), 1024);
    assert!(ours.partial.overlaps(event(2999).range()));
}

#[test]
fn only_states_that_add_something_are_kept_up_to_the_bound() {
    let mut ours = Unread::default();
    let mut our_events = Gaps::default();
    let mut merge = |number| {
        let events = Gaps::from_iter([event(number).range()]);
        let mut theirs = Unread::default();
        theirs.read_in_part(&events, Some(Bytes::new()));
        ours.merged(&our_events, theirs, &events);
        our_events.extend(events.iter());
        (ours.prune_states(), ours.states.len())
    };
    assert_eq!([1, 1, 2, 3, 4].map(&mut merge), [1, 1, 2, 3, 4].map(|kept| (true, kept)));
    assert_eq!(merge(5), (false, MAX_KEPT_STATES));
}

#[test]
fn format_1_is_unchanged() {
    let second_event =
        [&[36][..], [1_u64, 2, 2, 2].map(u64::to_le_bytes).as_flattened(), &[1, 0, 0, 0]].concat();
    let sample = [
        &b"state\x01\x01\x01\x02\x01\x01a\x03\x00\x04\x04body\x85\x01"[..],
        &second_event,
        b"\x04\0\0\0\0\x01",
        &second_event,
        b"\x03new\x00\x66\0\0\0\0\0\0\0\xffdevts unread 1\xff",
    ]
    .concat();
    let (mut unread, events) = replica([Kept, Complete, Absent]);
    unread.read_in_part(&events, Some(Bytes::from_static(b"new")));
    for unread in [unread, Unread::take_from(&mut sample.clone().into()).unwrap()] {
        let mut state = b"state".to_vec();
        unread.append_to(&mut state).unwrap();
        assert_eq!(state, sample);
    }
}
