//! Tests each delivery guarantee, and the message that reports its violation.

use super::*;
use proptest::prelude::*;

fn life(machine: u16) -> LifeId {
    LifeId::new(machine - 1, 0)
}

/// Returns a checker in which n1, n2 and n3 have joined and n1 has emitted ten events.
fn three() -> Delivery {
    let mut delivery = Delivery::new();
    (1..=3).for_each(|machine| delivery.joined(life(machine), []));
    (1..=10).for_each(|number| delivery.emitted(life(1), number));
    delivery
}

fn told(delivery: &Delivery) -> Vec<String> {
    delivery.violations().iter().map(ToString::to_string).collect()
}

fn finish(delivery: &Delivery, alive: &[u16], rule: Gaps) -> Vec<String> {
    let alive: Vec<LifeId> = alive.iter().copied().map(life).collect();
    delivery.finish(&alive, rule).iter().map(ToString::to_string).collect()
}

#[test]
fn a_run_that_keeps_the_contract_has_no_violation() {
    let mut delivery = three();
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
fn an_event_comes_once() {
    let mut delivery = three();
    delivery.handled(life(3), life(1), 1, 6);
    delivery.handled(life(3), life(1), 6, 2);
    delivery.handled(life(3), life(1), 8, 3);
    let text = "n3 handled 6 of n1, but had everything up to 6: handled, restored, reported as a gap, or older than its \
                join";
    assert_eq!(told(&delivery), [text], "and what is right after it is right");
}

#[test]
fn missing_or_restored_events_do_not_arrive_later() {
    let mut delivery = three();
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
fn nothing_is_skipped_in_silence() {
    let mut delivery = three();
    delivery.handled(life(3), life(1), 1, 6);
    delivery.handled(life(3), life(1), 9, 2);
    delivery.handled(life(2), life(1), 2, 1);
    delivery.gap(life(2), life(1), 5, 6);
    let expected = [
        "n3 handled 9 of n1 after 6: 7..8 are missing, without a gap",
        "n2 handled 2 of n1 after 0: 1 is missing, without a gap",
        "n2 got a gap from 5 of n1 after 2: 3..4 are missing, without a gap",
    ];
    assert_eq!(told(&delivery), expected);
}

#[test]
fn only_emitted_events_are_handled() {
    let mut delivery = three();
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
    assert_eq!(told(&delivery), expected);
}

#[test]
fn a_gap_names_only_what_is_missing() {
    let mut delivery = three();
    delivery.handled(life(3), life(1), 1, 6);
    delivery.gap(life(3), life(1), 5, 8);
    delivery.gap(life(3), life(1), 9, 8);
    let expected = [
        "n3 got a gap for 5..8 of n1, but had everything up to 6",
        "n3 got a gap of n1 that ends before it starts: from 9 to 8",
    ];
    assert_eq!(told(&delivery), expected);
}

#[test]
fn a_restored_state_never_takes_away() {
    let mut delivery = three();
    delivery.handled(life(3), life(1), 1, 8);
    delivery.restored(life(3), [(life(1), 4)]);
    delivery.handled(life(3), life(1), 9, 2);
    assert_eq!(told(&delivery), [""; 0]);
}

#[test]
fn gaps_may_be_forbidden() {
    let mut delivery = three();
    delivery.gap(life(3), life(1), 1, 10);
    delivery.handled(life(2), life(1), 1, 10);
    assert_eq!(finish(&delivery, &[1, 2, 3], Gaps::Allowed), [""; 0]);
    let expected = ["n3 got a gap for 1..10 of n1, but this run allows none"];
    assert_eq!(finish(&delivery, &[1, 2, 3], Gaps::Forbidden), expected);
}

#[test]
fn a_life_does_nothing_before_it_joins_and_after_it_stops() {
    let mut delivery = three();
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
    assert_eq!(told(&delivery), expected);
    assert!(finish(&delivery, &[4], Gaps::Allowed).contains(&"n4 is alive, but never joined".to_owned()));
}

#[test]
fn an_origin_numbers_its_events_without_holes() {
    let mut delivery = three();
    delivery.emitted(life(1), 12);
    delivery.emitted(life(1), 12);
    let expected = [
        "n1 gave an event the number 12 after 10, not 11",
        "n1 gave an event the number 12 after 12, not 13",
    ];
    assert_eq!(told(&delivery), expected);
}

#[test]
fn of_its_own_events_a_life_handles_some() {
    let mut delivery = three();
    delivery.handled(life(1), life(1), 3, 1);
    delivery.handled(life(1), life(1), 7, 2);
    assert_eq!(told(&delivery), [""; 0]);
    delivery.handled(life(1), life(1), 8, 1);
    assert_eq!(told(&delivery).len(), 1);
}

#[test]
fn at_the_end_living_nodes_have_all_events_of_each_other() {
    let mut delivery = three();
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
fn all_earlier_members_have_the_same_events_of_an_ended_life() {
    let mut delivery = three();
    delivery.handled(life(2), life(1), 1, 9);
    delivery.handled(life(3), life(1), 1, 7);
    delivery.stopped(life(1));
    delivery.joined(life(4), [(life(1), 2)]);
    let expected = ["n1 has ended, and of its events n3 has 1..7, but n2 has 1..9"];
    assert_eq!(finish(&delivery, &[2, 3, 4], Gaps::Allowed), expected, "and n4 came later");
    delivery.gap(life(3), life(1), 8, 9);
    assert_eq!(finish(&delivery, &[2, 3, 4], Gaps::Allowed), [""; 0]);
}

#[test]
fn each_process_of_a_machine_is_a_life_of_its_own() {
    let mut delivery = three();
    let again = LifeId::new(0, 1);
    delivery.stopped(life(1));
    delivery.joined(again, [(life(1), 10)]);
    delivery.emitted(again, 1);
    delivery.handled(life(2), again, 1, 1);
    let found = delivery.finish(&[life(2), life(3), again], Gaps::Allowed);
    let text: Vec<String> = found.iter().map(ToString::to_string).collect();
    assert_eq!(text, ["n3 never got 1 of n1#2, nor a gap for it"]);
}

#[test]
fn many_violations_are_counted() {
    let mut delivery = three();
    (0..150).for_each(|_| delivery.handled(life(3), life(2), 1, 1));
    assert_eq!(delivery.violations().len(), 100);
    assert_eq!(delivery.finish(&[], Gaps::Allowed).last(), Some(&Violation::More { count: 50 }));
}

proptest! {
    /// Any split of an event stream into batches and gaps is accepted, unless a range is left out.
    #[test]
    fn one_missing_event_is_found(cuts in prop::collection::vec((1..5u64, any::<bool>()), 2..30), out: usize) {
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
