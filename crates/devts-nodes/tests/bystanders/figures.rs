//! Counts and percentiles of calls.

use devts_fixtures::load::{Call, Outcome};
use std::time::Duration;

pub(super) fn count(calls: &[&Call], outcome: Outcome) -> usize {
    calls.iter().filter(|call| call.outcome == outcome).count()
}

pub(super) fn time_of(call: &Call) -> Duration {
    call.during.end - call.during.start
}

pub(super) fn ninth_decile(calls: &[&Call]) -> Duration {
    percentile(calls, 90)
}

/// Returns the time within which this percentage of the successful calls have completed.
pub(super) fn percentile(calls: &[&Call], percent: usize) -> Duration {
    let served = calls.iter().filter(|call| call.outcome == Outcome::Served);
    let mut times = Vec::from_iter(served.map(|call| time_of(call)));
    times.sort();
    times.get((times.len() * percent).div_ceil(100).saturating_sub(1)).copied().unwrap_or_default()
}

pub(super) fn describe(calls: &[&Call]) -> String {
    let [served, busy, unknown] =
        [Outcome::Served, Outcome::Busy, Outcome::Unknown].map(|outcome| count(calls, outcome));
    let total = calls.len();
    let time = ninth_decile(calls);
    let failures =
        || calls.iter().filter(|call| call.outcome != Outcome::Served).map(|call| call.during.start);
    let period = failures().min().zip(failures().max());
    let failed = period.map_or(String::new(), |(first, last)| {
        format!(" ({busy} busy, {unknown} unknown, started from {first:.1?} to {last:.1?})")
    });
    format!("{served} of {total} succeed{failed}, nine tenths within {time:.1?}")
}
