//! Tests each delivery guarantee, and the message that reports its violation.

use super::*;
use proptest::prelude::*;

fn life(machine: u16) -> LifeId {
    LifeId::new(machine - 1, 0)
}

/// Returns a checker in which n1, n2 and n3 have joined and n1 has emitted ten events.
fn three_nodes() -> Delivery {
    let mut delivery = Delivery::new();
    (1..=3).for_each(|machine| delivery.joined(life(machine), []));
    (1..=10).for_each(|number| delivery.emitted(life(1), number));
    delivery
}

fn messages(delivery: &Delivery) -> Vec<String> {
    delivery.violations().iter().map(ToString::to_string).collect()
}

fn finish(delivery: &Delivery, alive: &[u16], rule: Gaps) -> Vec<String> {
    let alive: Vec<LifeId> = alive.iter().copied().map(life).collect();
    delivery.finish(&alive, rule).iter().map(ToString::to_string).collect()
}

#[test]
fn valid_run_has_no_violations() {
    let mut delivery = three_nodes();
    delivery.handled(life(2), life(1), 1, 10);
    delivery.handled(life(3), life(1), 1, 4);
    delivery.gap(life(3), life(1), 5, 6);
    delivery.handled(life(3), life(1), 7, 1);
    delivery.restored(life(3), [(life(1), 9), (life(2), 0)]);
    delivery.handled(life(3), life(1), 10, 1);
    delivery.joined(life(4), [(life(1), 10)]);
    assert_eq!(finish(&delivery, &[1, 2, 3, 4], Gaps::Allowed), [""; 0]);
}

#[test]
fn duplicate_delivery_is_a_violation() {
    let mut delivery = three_nodes();
    delivery.handled(life(3), life(1), 1, 6);
    delivery.handled(life(3), life(1), 6, 2);
    delivery.handled(life(3), life(1), 8, 3);
    let text = "n3 handled 6 of n1, but had everything up to 6: handled, restored, reported as a gap, or older than its \
                join";
    assert_eq!(messages(&delivery), [text], "the valid batch that follows is accepted");
}

#[test]
fn handling_an_event_covered_by_a_gap_or_snapshot_is_a_violation() {
    let mut delivery = three_nodes();
    delivery.gap(life(3), life(1), 1, 3);
    delivery.handled(life(3), life(1), 2, 1);
    delivery.restored(life(3), [(life(1), 8)]);
    delivery.handled(life(3), life(1), 8, 1);
    let numbers = delivery.violations().iter().map(|violation| match violation {
        Violation::Twice { number, known, .. } => (*number, *known),
        other => panic!("{other}"),
    });
    assert_eq!(numbers.collect::<Vec<_>>(), [(2, 3), (8, 8)]);
}

#[test]
fn skipping_events_without_a_gap_is_a_violation() {
    let mut delivery = three_nodes();
    delivery.handled(life(3), life(1), 1, 6);
    delivery.handled(life(3), life(1), 9, 2);
    delivery.handled(life(2), life(1), 2, 1);
    delivery.gap(life(2), life(1), 5, 6);
    let expected = [
        "n3 handled 9 of n1 after 6: 7..8 are missing, without a gap",
        "n2 handled 2 of n1 after 0: 1 is missing, without a gap",
        "n2 got a gap from 5 of n1 after 2: 3..4 are missing, without a gap",
    ];
    assert_eq!(messages(&delivery), expected);
}

#[test]
fn handling_an_event_that_was_never_emitted_is_a_violation() {
    let mut delivery = three_nodes();
    delivery.handled(life(3), life(1), 1, 11);
    delivery.handled(life(3), life(2), 1, 1);
    delivery.gap(life(2), life(1), 1, 12);
    delivery.restored(life(2), [(life(3), 1)]);
    let expected = [
        "n3 handled 1..11 of n1, which has emitted 1..10",
        "n3 handled 1 of n2, which has emitted nothing",
        "n2 got a gap for 1..12 of n1, which has emitted 1..10",
        "n2 restored a state with 1 of n3, which has emitted nothing",
    ];
    assert_eq!(messages(&delivery), expected);
}

#[test]
fn empty_gap_or_gap_over_handled_events_is_a_violation() {
    let mut delivery = three_nodes();
    delivery.handled(life(3), life(1), 1, 6);
    delivery.gap(life(3), life(1), 5, 8);
    delivery.gap(life(3), life(1), 9, 8);
    let expected = [
        "n3 got a gap for 5..8 of n1, but had everything up to 6",
        "n3 got a gap of n1 that ends before it starts: from 9 to 8",
    ];
    assert_eq!(messages(&delivery), expected);
}

#[test]
fn restoring_an_older_snapshot_does_not_lower_the_position() {
    let mut delivery = three_nodes();
    delivery.handled(life(3), life(1), 1, 8);
    delivery.restored(life(3), [(life(1), 4)]);
    delivery.handled(life(3), life(1), 9, 2);
    assert_eq!(messages(&delivery), [""; 0]);
}

#[test]
fn gap_is_a_violation_only_when_gaps_are_forbidden() {
    let mut delivery = three_nodes();
    delivery.gap(life(3), life(1), 1, 10);
    delivery.handled(life(2), life(1), 1, 10);
    assert_eq!(finish(&delivery, &[1, 2, 3], Gaps::Allowed), [""; 0]);
    let expected = ["n3 got a gap for 1..10 of n1, but this run allows none"];
    assert_eq!(finish(&delivery, &[1, 2, 3], Gaps::Forbidden), expected);
}

#[test]
fn activity_before_join_or_after_stop_is_a_violation() {
    let mut delivery = three_nodes();
    delivery.handled(life(4), life(1), 1, 1);
    delivery.stopped(life(3));
    delivery.handled(life(3), life(1), 1, 1);
    delivery.restored(life(3), []);
    delivery.stopped(life(1));
    delivery.emitted(life(1), 11);
    delivery.joined(life(2), []);
    let expected = [
        "n4 handled 1 of n1 before it had joined",
        "n3 handled 1 of n1 after it had stopped",
        "n3 restored a state after it had stopped",
        "n1 emitted 11 after it had stopped",
        "n2 joined twice in one life",
    ];
    assert_eq!(messages(&delivery), expected);
    assert!(finish(&delivery, &[4], Gaps::Allowed).contains(&"n4 is alive, but never joined".to_owned()));
}

#[test]
fn sequence_numbers_must_be_consecutive() {
    let mut delivery = three_nodes();
    delivery.emitted(life(1), 12);
    delivery.emitted(life(1), 12);
    let expected = [
        "n1 gave an event the number 12 after 10, not 11",
        "n1 gave an event the number 12 after 12, not 13",
    ];
    assert_eq!(messages(&delivery), expected);
}

#[test]
fn origin_may_skip_its_own_events_but_not_repeat_them() {
    let mut delivery = three_nodes();
    delivery.handled(life(1), life(1), 3, 1);
    delivery.handled(life(1), life(1), 7, 2);
    assert_eq!(messages(&delivery), [""; 0]);
    delivery.handled(life(1), life(1), 8, 1);
    assert_eq!(messages(&delivery).len(), 1);
}

#[test]
fn finish_reports_events_missing_between_live_nodes() {
    let mut delivery = three_nodes();
    delivery.handled(life(2), life(1), 1, 10);
    delivery.handled(life(3), life(1), 1, 7);
    assert_eq!(
        finish(&delivery, &[1, 2, 3], Gaps::Allowed),
        ["n3 never got 8..10 of n1, nor a gap for them"]
    );
    delivery.stopped(life(3));
    assert_eq!(finish(&delivery, &[1, 2], Gaps::Allowed), [""; 0]);
}

#[test]
fn members_must_agree_on_the_events_of_a_stopped_origin() {
    let mut delivery = three_nodes();
    delivery.handled(life(2), life(1), 1, 9);
    delivery.handled(life(3), life(1), 1, 7);
    delivery.stopped(life(1));
    delivery.joined(life(4), [(life(1), 2)]);
    let expected = ["n1 has ended, and of its events n3 has 1..7, but n2 has 1..9"];
    assert_eq!(
        finish(&delivery, &[2, 3, 4], Gaps::Allowed),
        expected,
        "n4 joined after the last emit and is exempt"
    );
    delivery.gap(life(3), life(1), 8, 9);
    assert_eq!(finish(&delivery, &[2, 3, 4], Gaps::Allowed), [""; 0]);
}

#[test]
fn restarted_process_is_tracked_as_a_separate_origin() {
    let mut delivery = three_nodes();
    let restarted = LifeId::new(0, 1);
    delivery.stopped(life(1));
    delivery.joined(restarted, [(life(1), 10)]);
    delivery.emitted(restarted, 1);
    delivery.handled(life(2), restarted, 1, 1);
    let found = delivery.finish(&[life(2), life(3), restarted], Gaps::Allowed);
    let text: Vec<String> = found.iter().map(ToString::to_string).collect();
    assert_eq!(text, ["n3 never got 1 of n1#2, nor a gap for it"]);
}

#[test]
fn violations_beyond_the_limit_are_only_counted() {
    let mut delivery = three_nodes();
    (0..150).for_each(|_| delivery.handled(life(3), life(2), 1, 1));
    assert_eq!(delivery.violations().len(), 100);
    assert_eq!(delivery.finish(&[], Gaps::Allowed).last(), Some(&Violation::More { count: 50 }));
}

proptest! {
    /// Any split of an event stream into batches and gaps is accepted, unless a range is left out.
    #[test]
    fn omitted_range_of_events_is_detected(cuts in prop::collection::vec((1..5u64, any::<bool>()), 2..30), out: usize) {
        let total: u64 = cuts.iter().map(|cut| cut.0).sum();
        let out = out % cuts.len();
        for leave_out in [false, true] {
            let mut delivery = Delivery::new();
            delivery.joined(life(1), []);
            delivery.joined(life(2), []);
            (1..=total).for_each(|number| delivery.emitted(life(1), number));
            let mut first = 1;
            for (place, (count, gap)) in cuts.iter().enumerate() {
                match (leave_out && place == out, gap) {
                    (true, _) => {}
                    (false, true) => delivery.gap(life(2), life(1), first, first + count - 1),
                    (false, false) => delivery.handled(life(2), life(1), first, *count),
                }
                first += count;
            }
            prop_assert_eq!(finish(&delivery, &[1, 2], Gaps::Allowed).len(), usize::from(leave_out));
        }
    }
}
