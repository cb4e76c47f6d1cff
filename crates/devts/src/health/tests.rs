//! Timelines of a node that is reviewed each second.

use super::{Health, State, Symptoms};
use State::{Behind, Failed, Slow, Well};
use std::ops::Range;
use std::time::Duration;

/// Returns each change of the state, with its second.
fn changes(symptoms: impl Fn(u64) -> Symptoms) -> Vec<(u64, State)> {
    let mut health = Health::default();
    let mut review = |second| {
        let before = health.state();
        let after = health.review(symptoms(second), Duration::from_secs(second));
        (after != before).then_some((second, after))
    };
    Vec::from_iter((0..1000).filter_map(&mut review))
}

fn lag_during(stall: Range<u64>, second: u64) -> Duration {
    Duration::from_secs(if stall.contains(&second) { second - stall.start } else { 0 })
}

/// A replica whose machine stands still while its peers serve.
fn stalled(stall: Range<u64>, second: u64) -> Symptoms {
    let lag = lag_during(stall, second);
    Symptoms {
        lag,
        holds_up_callers: lag >= super::UNWELL_AFTER,
        do_most_peers_serve: true,
        ..Symptoms::default()
    }
}

#[test]
fn node_returns_after_as_long_as_it_was_behind_and_as_soon_after_each_relapse() {
    assert_eq!(changes(|second| stalled(0..9, second)), [(6, Behind), (16, Well)]);
    let rounds = [0, 300, 600, 900].map(|start| [(start + 6, Behind), (start + 24, Well)]);
    assert_eq!(changes(|second| stalled(0..15, second % 300)), rounds.concat());
}

#[test]
fn node_fails_only_after_a_minute_behind_and_with_such_a_lag() {
    assert_eq!(changes(|second| stalled(0..100, second)), [(6, Behind), (66, Failed), (109, Well)]);
    assert_eq!(changes(|second| stalled(0..10, second % 10)), [(6, Behind)]);
}

#[test]
fn stalled_disk_fails_at_once_and_stays_out_if_the_peers_follow() {
    let symptoms = |second| Symptoms {
        write: lag_during(0..100, second),
        do_most_peers_serve: second < 50,
        ..Symptoms::default()
    };
    assert_eq!(changes(symptoms), [(15, Failed), (109, Well)]);
}

#[test]
fn node_stays_while_most_of_its_peers_do_not_serve() {
    let shared = |second| Symptoms { write: lag_during(0..100, second), ..Symptoms::default() };
    assert_eq!(changes(shared), []);
    let followed = |second| Symptoms { do_most_peers_serve: second < 20, ..stalled(0..100, second) };
    assert_eq!(changes(followed), [(6, Behind), (20, Well)]);
}

#[test]
fn slow_node_has_a_longer_probation() {
    let symptoms = |second| Symptoms { is_disk_slow: second < 100, ..Symptoms::default() };
    assert_eq!(changes(symptoms), [(0, Slow), (129, Well)]);
}
