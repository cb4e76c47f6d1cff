//! The record of a cluster's calls, and statistics about them.

use super::protocol::Outcome;
use std::ops::Range;
use std::time::Duration;

/// A call with all its attempts.
pub(super) struct Call {
    /// Counted from the start of the cluster.
    pub(super) started: Duration,
    /// `None` while the call is in flight.
    pub(super) outcome: Option<Outcome>,
    pub(super) latency: Duration,
}

/// Calls in the order of their start.
#[derive(Clone, Copy)]
pub(super) struct Calls<'a>(pub(super) &'a [Call]);

impl<'a> Calls<'a> {
    pub(super) fn started_in(self, period: &Range<Duration>) -> Calls<'a> {
        let index = |time| self.0.partition_point(|call| call.started < time);
        Calls(&self.0[index(period.start)..index(period.end)])
    }

    pub(super) fn len(self) -> usize {
        self.0.len()
    }

    pub(super) fn count(self, outcome: Outcome) -> usize {
        self.0.iter().filter(|call| call.outcome == Some(outcome)).count()
    }

    /// Counts the calls that have not succeeded, including those in flight.
    pub(super) fn failed(self) -> usize {
        self.len() - self.count(Outcome::Served)
    }

    pub(super) fn are_complete(self) -> bool {
        self.0.iter().all(|call| call.outcome.is_some())
    }

    /// Returns when the last call completed.
    pub(super) fn end(self) -> Duration {
        self.0.iter().map(|call| call.started + call.latency).max().unwrap_or_default()
    }

    /// Returns the rate per second of the calls that have succeeded within a period.
    pub(super) fn goodput(self, period: &Range<Duration>) -> f64 {
        let served = self.0.iter().filter(|call| call.outcome == Some(Outcome::Served));
        let count = served.filter(|call| period.contains(&(call.started + call.latency))).count();
        count as f64 / (period.end - period.start).as_secs_f64()
    }

    pub(super) fn latency(self, percentile: usize) -> Duration {
        let mut latencies = Vec::from_iter(self.0.iter().map(|call| call.latency));
        latencies.sort_unstable();
        latencies.get(latencies.len() * percentile / 100).copied().unwrap_or_default()
    }
}
