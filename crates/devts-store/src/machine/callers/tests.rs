//! Tests of when commands are sent and resent, and of the errors of their callers.

use super::inbox::tests::{DEADLINE, request};
use super::inbox::{Outcome, Request};
use super::pacing::{Pacing, Paused};
use super::{Batch, Callers, Position, Priority, Sendable, StoreError, Verdict};
use crate::support::inbox::Inbox;
use futures_channel::oneshot::Receiver;
use std::sync::Arc;
use std::time::Duration;

/// Submits a command of one letter, which is also its id.
fn submit(callers: &mut Callers, letter: char) -> Receiver<Outcome> {
    let (request, outcome) = request(letter.to_string());
    callers.on_arrivals(Arc::new(Inbox::default()).push(request).unwrap());
    callers.take_arrivals(|| letter.into());
    outcome
}

fn error_of(outcome: &mut Receiver<Outcome>) -> Option<StoreError> {
    outcome.try_recv().unwrap()?.err()
}

/// Advances the applied position, and returns the next batch for `term` with its concatenated commands.
fn sent_at(callers: &mut Callers, term: u64, applied: (u64, u64)) -> Option<(Batch, String)> {
    callers.on_progress(Position { term: applied.0, index: applied.1 });
    callers.tick(Duration::ZERO);
    let calls = match callers.sendable(term) {
        Sendable::Nothing => return None,
        Sendable::EmptyBatch => Vec::new(),
        Sendable::Commands | Sendable::NextCommands => callers.admit(|_| Verdict::Send),
    };
    let letters = calls.iter().map(|call| char::from(call.request.command[0])).collect();
    Some((callers.begin_batch(term, calls, Duration::ZERO), letters))
}

#[test]
fn lost_batch_holds_back_later_commands_until_the_leaders_last_index_is_applied() {
    let mut callers = Callers::default();
    let _outcomes = ['a', 'b'].map(|letter| submit(&mut callers, letter));
    let (batch, letters) = sent_at(&mut callers, 1, (1, 5)).unwrap();
    assert_eq!(letters, "ab");
    let _later = submit(&mut callers, 'c');
    callers.lost(batch);
    let (batch, letters) = sent_at(&mut callers, 1, (1, 5)).unwrap();
    assert_eq!(letters, "");
    callers.on_batch_response(batch, 0, None, Some(8));
    callers.on_applied('a'.into(), Box::new(()));
    assert!(sent_at(&mut callers, 1, (1, 7)).is_none());
    assert_eq!(sent_at(&mut callers, 1, (1, 8)).unwrap().1, "bc");
}

/// Sends one batch for each letter, without any response.
fn overlapping<const N: usize>(callers: &mut Callers, letters: [char; N]) -> [(Batch, Receiver<Outcome>); N] {
    letters.map(|letter| {
        let outcome = submit(callers, letter);
        (sent_at(callers, 1, (1, 5)).unwrap().0, outcome)
    })
}

#[test]
fn refused_batch_is_resent_only_after_the_responses_to_those_that_follow_it() {
    let mut callers = Callers::default();
    let [(first, _a), (second, _b), (third, _c)] = overlapping(&mut callers, ['a', 'b', 'c']);
    assert_eq!([first.after, second.after, third.after], [None, Some('a'.into()), Some('b'.into())]);
    callers.on_batch_response(second, 0, Some(StoreError::Busy), Some(6));
    callers.on_batch_response(first, 1, None, Some(6));
    assert!(sent_at(&mut callers, 1, (1, 5)).is_none());
    callers.on_batch_response(third, 0, None, Some(6));
    let (batch, letters) = sent_at(&mut callers, 1, (1, 5)).unwrap();
    assert_eq!((batch.after, &*letters), (None, "bc"));
}

/// The second batch has overtaken the first, so its index says nothing about that one.
#[test]
fn response_to_an_overlapping_batch_does_not_bound_a_lost_one() {
    let mut callers = Callers::default();
    let [(first, _a), (second, _b)] = overlapping(&mut callers, ['a', 'b']);
    callers.lost(first);
    callers.on_batch_response(second, 0, None, Some(5));
    let (query, letters) = sent_at(&mut callers, 1, (1, 5)).unwrap();
    assert_eq!(letters, "");
    callers.on_batch_response(query, 0, None, Some(6));
    callers.on_applied('a'.into(), Box::new(()));
    assert_eq!(sent_at(&mut callers, 1, (1, 6)).unwrap().1, "b");
}

#[test]
fn new_leader_gets_no_command_until_those_of_the_previous_term_are_resolved() {
    let mut callers = Callers::default();
    let _first = submit(&mut callers, 'a');
    let (batch, _) = sent_at(&mut callers, 1, (1, 5)).unwrap();
    callers.on_batch_response(batch, 1, None, Some(6));
    let _second = submit(&mut callers, 'b');
    assert!(sent_at(&mut callers, 2, (1, 5)).is_none());
    assert_eq!(sent_at(&mut callers, 2, (2, 6)).unwrap().1, "ab");
}

#[test]
fn refusal_pauses_commands_only_until_a_new_leader_is_ready() {
    let mut callers = Callers::default();
    let _outcome = submit(&mut callers, 'a');
    let (batch, _) = sent_at(&mut callers, 2, (1, 5)).unwrap();
    callers.on_batch_response(batch, 0, Some(StoreError::NoMajority), Some(6));
    assert!(!callers.on_progress(Position { term: 1, index: 5 }));
    assert_eq!(callers.sendable(2), Sendable::Nothing);
    assert!(callers.on_progress(Position { term: 2, index: 6 }));
    assert_eq!(callers.sendable(2), Sendable::Commands);
}

#[test]
fn late_response_from_an_earlier_term_is_ignored() {
    let mut callers = Callers::default();
    let _outcome = submit(&mut callers, 'a');
    let (early, _) = sent_at(&mut callers, 1, (1, 5)).unwrap();
    let (late, letters) = sent_at(&mut callers, 2, (2, 6)).unwrap();
    assert_eq!(letters, "a");
    callers.on_batch_response(early, 0, Some(StoreError::Busy), Some(5));
    callers.on_batch_response(late, 1, None, Some(7));
    assert!(sent_at(&mut callers, 2, (2, 6)).is_none());
}

#[test]
fn snapshot_leaves_only_accepted_commands_in_doubt() {
    let mut callers = Callers::default();
    let mut accepted = submit(&mut callers, 'a');
    let _refused = submit(&mut callers, 'b');
    let (batch, _) = sent_at(&mut callers, 1, (1, 5)).unwrap();
    callers.on_state_replaced();
    callers.on_batch_response(batch, 1, Some(StoreError::Busy), Some(6));
    assert_eq!(sent_at(&mut callers, 1, (1, 6)).unwrap().1, "b");
    assert_eq!(error_of(&mut accepted), Some(StoreError::Unknown));
}

#[test]
fn command_without_a_reply_is_never_resent_after_a_later_one_is_applied() {
    let mut callers = Callers::default();
    let [mut skipped, _applied] = ['a', 'b'].map(|letter| submit(&mut callers, letter));
    let (batch, _) = sent_at(&mut callers, 1, (1, 5)).unwrap();
    callers.on_batch_response(batch, 2, None, Some(7));
    callers.on_applied('b'.into(), Box::new(()));
    assert_eq!(error_of(&mut skipped), Some(StoreError::Unknown));
    assert!(callers.is_idle());
}

#[test]
fn timeout_is_unknown_only_for_commands_that_the_leader_accepted() {
    let mut callers = Callers::default();
    let mut outcomes = ['a', 'b'].map(|letter| submit(&mut callers, letter));
    let (batch, _) = sent_at(&mut callers, 1, (1, 5)).unwrap();
    callers.on_batch_response(batch, 1, Some(StoreError::Busy), Some(6));
    callers.tick(DEADLINE);
    assert_eq!(outcomes.each_mut().map(error_of), [StoreError::Unknown, StoreError::Busy].map(Some));
    assert_eq!(callers.sent.bytes(), 0);
}

#[test]
fn only_a_call_that_steps_aside_is_overtaken() {
    let mut callers = Callers::default();
    let _outcomes = ['a', 'b', 'c', 'd'].map(|letter| submit(&mut callers, letter));
    let admitted = callers.admit(|call| match call.request.command[0] {
        b'a' => Verdict::StepAside,
        b'c' => Verdict::Block,
        _ => Verdict::Send,
    });
    assert_eq!(Vec::from_iter(admitted.iter().map(|call| call.id)), [u64::from('b')]);
    assert_eq!(sent_at(&mut callers, 1, (1, 5)).unwrap().1, "acd");
}

#[test]
fn paused_commands_go_along_with_an_urgent_one_however_many_they_are() {
    let mut callers = Callers::default();
    callers.set_pacing(Pacing { is_on: true, paused: Some(Paused::All), is_cautious: false });
    let _outcomes = Vec::from_iter((0..100).map(|_| submit(&mut callers, 'a')));
    assert!(sent_at(&mut callers, 1, (1, 5)).is_none() && callers.is_congested());
    let (request, _outcome) = request("b");
    let urgent = Request { priority: Priority::Urgent, ..request };
    callers.on_arrivals(Arc::new(Inbox::default()).push(urgent).unwrap());
    callers.take_arrivals(|| 0);
    assert!(sent_at(&mut callers, 1, (1, 5)).is_some());
}
