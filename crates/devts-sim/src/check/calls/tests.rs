//! Tests each guarantee of sends and requests, and the message that reports its violation.

use super::*;

fn life(machine: u16) -> LifeId {
    LifeId::new(machine - 1, 0)
}

fn at(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Returns a checker in which n1 has sent messages 1 to 3 to n2, and made request 7 with a deadline of 1 s.
fn calls() -> Calls {
    let mut calls = Calls::new(at(10));
    (1..=3).for_each(|number| calls.sent(life(1), life(2), number));
    calls.asked(7, life(1), at(1000));
    calls
}

fn messages(violations: &[Violation]) -> Vec<String> {
    violations.iter().map(ToString::to_string).collect()
}

fn finish(calls: &Calls) -> Vec<String> {
    messages(&calls.finish(&[life(1), life(2)], at(60_000)))
}

#[test]
fn delivered_and_undeliverable_sends_are_accepted() {
    let mut calls = calls();
    calls.received(life(1), life(2), 1);
    calls.told_undeliverable(life(1), life(2), 2);
    calls.received(life(1), life(2), 3);
    calls.told_undeliverable(life(1), life(2), 3);
    calls.ran(7);
    calls.answered(7, Answer::Replied, at(1010));
    assert_eq!(finish(&calls), [""; 0]);
}

#[test]
fn undeliverable_sends_must_still_arrive_at_most_once_and_in_order() {
    let mut calls = calls();
    calls.told_undeliverable(life(1), life(2), 1);
    calls.received(life(1), life(2), 1);
    calls.received(life(1), life(2), 1);
    calls.received(life(1), life(2), 3);
    calls.told_undeliverable(life(1), life(2), 2);
    calls.received(life(1), life(2), 2);
    calls.told_undeliverable(life(1), life(2), 2);
    let expected = [
        "send 1 from n1 to n2 arrived twice",
        "send 2 from n1 to n2 arrived after 3",
        "send 2 from n1 to n2 was reported undeliverable twice",
    ];
    assert_eq!(messages(calls.violations()), expected);
}

#[test]
fn receiving_a_message_that_was_never_sent_is_a_violation() {
    let mut calls = calls();
    calls.received(life(1), life(3), 1);
    calls.received(life(2), life(1), 1);
    calls.told_undeliverable(life(1), life(2), 9);
    calls.sent(life(1), life(2), 3);
    let expected = [
        "send 1 from n1 to n3 arrived, but was never sent",
        "send 1 from n2 to n1 arrived, but was never sent",
        "send 9 from n1 to n2 was reported undeliverable, but was never sent",
        "n1 gave a send to n2 the number 3 after 3: numbers must increase",
    ];
    assert_eq!(messages(calls.violations()), expected);
}

#[test]
fn silently_lost_send_between_live_nodes_is_a_violation() {
    let mut calls = calls();
    calls.received(life(1), life(2), 1);
    calls.received(life(1), life(2), 3);
    let expected = [
        "send 2 from n1 to n2 neither arrived nor was reported undeliverable",
        "request 7 of n1 never ended; its deadline was 1.000s",
    ];
    assert_eq!(finish(&calls), expected);
    assert_eq!(
        messages(&calls.finish(&[life(1)], at(1010))),
        [""; 0],
        "n2 is dead, and the request is not yet due"
    );
    assert_eq!(
        messages(&calls.finish(&[life(2)], at(60_000))),
        [""; 0],
        "a dead sender's calls are not checked"
    );
}

#[test]
fn restarted_receiver_may_receive_a_send_at_most_once() {
    let mut calls = calls();
    let restarted = LifeId::new(1, 1);
    calls.received(life(1), life(2), 1);
    calls.sent(life(1), restarted, 4);
    calls.received(life(1), restarted, 2);
    calls.received(life(1), restarted, 4);
    calls.received(life(1), restarted, 1);
    assert_eq!(messages(calls.violations()), ["send 1 from n1 to n2#2 arrived twice"]);
}

#[test]
fn duplicate_late_and_unknown_requests_are_violations() {
    let mut calls = calls();
    calls.ran(7);
    calls.ran(7);
    calls.answered(7, Answer::Failed, at(1011));
    calls.answered(7, Answer::Failed, at(1011));
    calls.asked(8, life(2), at(50));
    calls.answered(8, Answer::Replied, at(40));
    calls.ran(9);
    calls.answered(9, Answer::Failed, at(1));
    calls.asked(8, life(2), at(50));
    let expected = [
        "request 7 of n1 ran twice",
        "request 7 of n1 ended at 1.011s, 0.011s after its deadline",
        "request 7 of n1 ended twice",
        "request 8 of n2 was replied to, but never ran",
        "request 9 ran, but was never made",
        "request 9 ended, but was never made",
        "two requests have the id 8",
    ];
    assert_eq!(messages(calls.violations()), expected);
}

#[test]
fn violations_beyond_the_limit_are_only_counted() {
    let mut calls = calls();
    (0..130).for_each(|_| calls.ran(1));
    assert_eq!(calls.finish(&[], at(0)).last(), Some(&Violation::More { count: 30 }));
}
