//! `Lag`: for how long the oldest committed entry has been waiting for the state machine, without the
//! pauses of the whole process.

use super::FACTOR;
use devts::__private::health::{HARMLESS_LAG, UNWELL_AFTER};
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

/// Beyond this number, every other mark is dropped. Those entries then seem younger than they are.
const MAX_MARKS: usize = 256;

/// A running node is seen on every tick, unless it is applying commands. A longer gap means that its process
/// was paused, which says nothing about the state machine.
const PAUSED: Duration = Duration::from_secs(2);

/// The entries after the previous mark, up to `index`.
#[derive(Clone, Copy, Debug)]
struct Mark {
    index: u64,
    /// When this replica learned that they are committed, moved forward by each pause of the process.
    since: Duration,
    /// The longest lag that most peers have reported for these entries. Their lag drops to zero after a slow
    /// command, which must not count against a replica that needs somewhat longer for it.
    lag_of_peers: Option<Duration>,
    /// Whether the latest poll has found its age noticeable, and much longer than that lag.
    trails: bool,
}

#[derive(Debug, Default)]
pub(super) struct Lag {
    /// Those of the unapplied entries, in log order.
    marks: VecDeque<Mark>,
    /// When the machine last got past a mark.
    progressed_at: Duration,
    /// The machine counts as [quick](Self::is_machine_quick) until then, unless it gets past another mark.
    quick_until: Duration,
    /// When the node was last seen running.
    running_at: Duration,
}

impl Lag {
    pub(super) fn get(&self, now: Duration) -> Duration {
        // After a pause, a call can arrive before the first tick.
        let now = now - self.pause_before(now);
        self.marks.front().map_or(Duration::ZERO, |oldest| now.saturating_sub(oldest.since))
    }

    fn pause_before(&self, now: Duration) -> Duration {
        Some(now.saturating_sub(self.running_at)).filter(|gap| *gap > PAUSED).unwrap_or_default()
    }

    /// Records that the node has been running during this time.
    pub(super) fn on_running(&mut self, time: Range<Duration>) {
        let pause = self.pause_before(time.start);
        if !pause.is_zero() {
            self.marks.iter_mut().for_each(|mark| mark.since += pause);
            self.progressed_at += pause;
        }
        self.running_at = time.end;
    }

    pub(super) fn trails(&self) -> bool {
        self.marks.front().is_some_and(|oldest| oldest.trails)
    }

    /// Returns whether the machine applies entries at no less than a quarter of the speed at which they were
    /// committed. Pauses of the writers can then let it catch up.
    pub(super) fn is_machine_quick(&self, now: Duration) -> bool {
        now < self.quick_until
    }

    pub(super) fn on_committed(&mut self, index: u64, now: Duration) {
        if self.marks.back().is_some_and(|last| index <= last.index) {
            return;
        }
        if self.marks.len() == MAX_MARKS {
            self.marks = self.marks.iter().copied().step_by(2).collect();
        }
        self.marks.push_back(Mark { index, since: now, lag_of_peers: None, trails: false });
    }

    pub(super) fn on_applied(&mut self, index: u64, now: Duration) {
        let applied = self.marks.partition_point(|mark| mark.index <= index);
        let Some(oldest) = self.marks.drain(..applied).next() else { return };
        let lag = self.get(now);
        // The time that the store and this machine have each taken for these entries.
        let committed_within = now.saturating_sub(oldest.since + lag);
        let applied_within = now.saturating_sub(oldest.since.max(self.progressed_at));
        self.progressed_at = now;
        // The next batch of a disk machine may be its whole backlog.
        let allowance = FACTOR * lag.max(HARMLESS_LAG);
        self.quick_until = if applied_within <= FACTOR * committed_within { now + allowance } else { now };
    }

    /// Both lags are compared at the time of the request. Equal replicas would otherwise trail each other
    /// whenever the responses are late.
    pub(super) fn on_lag_of_peers(&mut self, lag: Duration, requested: Duration) {
        for mark in &mut self.marks {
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
