//! `Lag`: for how long the oldest committed entry has been waiting for the state machine.

use super::FACTOR;
use devts::__private::health::{HARMLESS_LAG, UNWELL_AFTER};
use std::collections::VecDeque;
use std::time::Duration;

/// Beyond this number, every other mark is dropped. Those entries then seem younger than they are.
const MAX_MARKS: usize = 256;

/// The entries after the previous mark, up to `index`.
#[derive(Clone, Copy, Debug)]
struct Mark {
    index: u64,
    /// When this replica learned that they are committed.
    since: Duration,
    /// The longest lag that most peers have reported for these entries. Their lag drops to zero after a slow
    /// command, which must not count against a replica that needs somewhat longer for it.
    lag_of_peers: Option<Duration>,
    /// Whether the latest poll has found its age noticeable, and much longer than that lag.
    trails: bool,
}

/// The marks of the unapplied entries, in log order.
#[derive(Debug, Default)]
pub(super) struct Lag(VecDeque<Mark>);

impl Lag {
    pub(super) fn get(&self, now: Duration) -> Duration {
        self.0.front().map_or(Duration::ZERO, |oldest| now.saturating_sub(oldest.since))
    }

    pub(super) fn trails(&self) -> bool {
        self.0.front().is_some_and(|oldest| oldest.trails)
    }

    pub(super) fn on_committed(&mut self, index: u64, now: Duration) {
        if self.0.back().is_some_and(|last| index <= last.index) {
            return;
        }
        if self.0.len() == MAX_MARKS {
            self.0 = self.0.iter().copied().step_by(2).collect();
        }
        self.0.push_back(Mark { index, since: now, lag_of_peers: None, trails: false });
    }

    pub(super) fn on_applied(&mut self, index: u64) {
        self.0.drain(..self.0.partition_point(|mark| mark.index <= index));
    }

    /// Both lags are compared at the time of the request. Equal replicas would otherwise trail each other
    /// whenever the responses are late.
    pub(super) fn on_lag_of_peers(&mut self, lag: Duration, requested: Duration) {
        for mark in &mut self.0 {
            // A command that was committed much later does not explain why this replica is still at the mark.
            let is_related = requested.saturating_sub(lag) <= mark.since + UNWELL_AFTER;
            let of_peers = match mark.lag_of_peers {
                Some(longest) if longest > lag || !is_related => longest,
                _ => lag,
            };
            mark.lag_of_peers = Some(of_peers);
            let age = requested.saturating_sub(mark.since);
            mark.trails = age > HARMLESS_LAG.max(of_peers.saturating_mul(FACTOR));
        }
    }
}
