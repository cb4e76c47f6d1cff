//! Minimizes a non-linearizable history to a small counterexample.

use super::search::{Call, Effect, SearchResult, Value, search};
use std::collections::BTreeSet;

/// The state budget for minimization, as a multiple of the budget for the check itself.
const BUDGET_FACTOR: usize = 8;

/// Removes chunks of calls, latest first, as long as the remaining calls are still not linearizable. Returns
/// the indexes of the remaining operations.
pub(super) fn shortest(calls: &[Call], states: usize) -> Vec<usize> {
    let mut states = states.saturating_mul(BUDGET_FACTOR);
    let mut rest = calls.to_vec();
    let mut size = rest.len().div_ceil(2);
    loop {
        let before = rest.len();
        let mut end = before;
        while end > 0 {
            let start = end.saturating_sub(size);
            let fewer = without(&rest, start, end);
            if fewer.len() < rest.len() && search(&fewer, &mut states) == SearchResult::NotLinearizable {
                rest = fewer;
            }
            end = start;
        }
        if size == 1 && (rest.len() == before || states == 0) {
            return rest.iter().map(|call| call.index).collect();
        }
        size = size.div_ceil(2);
    }
}

/// Removes the calls in `start..end` that no other call depends on: reads, and writes whose value no
/// remaining call observed.
fn without(calls: &[Call], start: usize, end: usize) -> Vec<Call> {
    let inside = |index: usize| (start..end).contains(&index);
    let is_removed = |index: usize, call: &Call| inside(index) && call.effect.is_read_only();
    let is_kept_failed_cas = |(index, call): (usize, &Call)| {
        matches!(call.effect, Effect::FailedCompare(_)) && !is_removed(index, call)
    };
    // A failed compare-and-set does not reveal which value it observed, so it could depend on any write.
    // While one remains, only read-only calls are removed.
    if calls.iter().enumerate().any(is_kept_failed_cas) {
        return keep(calls, |index, call| !is_removed(index, call));
    }
    let mut seen: BTreeSet<Value> = BTreeSet::new();
    seen.extend(
        calls
            .iter()
            .enumerate()
            .filter(|(index, call)| !is_removed(*index, call))
            .filter_map(|(_, call)| observed_value(call)),
    );
    let unseen = |call: &Call| match call.effect {
        Effect::Write(value) | Effect::Set { new: value, .. } => !seen.contains(&value),
        Effect::Read(_) | Effect::FailedCompare(_) => true,
    };
    keep(calls, |index, call| !(inside(index) && unseen(call)))
}

fn keep(calls: &[Call], keeps: impl Fn(usize, &Call) -> bool) -> Vec<Call> {
    calls.iter().enumerate().filter(|(index, call)| keeps(*index, call)).map(|(_, call)| *call).collect()
}

/// Returns the value that a call observed, if it is known.
fn observed_value(call: &Call) -> Option<Value> {
    match call.effect {
        Effect::Read(value) | Effect::Set { expected: value, .. } => Some(value),
        Effect::Write(_) | Effect::FailedCompare(_) => None,
    }
}
