//! Measures the latency of the disk, so that a slow disk does not cause elections and a hung one does.

use crate::raft::timer::HEARTBEAT;
use crate::support::logging::warn_throttled;
use devts::__private::health::{Pauses, Stopwatch};
use devts::Cluster;
use std::time::Duration;

/// A write that takes longer than this, and four times as long as the previous one, is considered hung. The
/// leader then stops sending heartbeats, so that another node is elected.
const HANG_THRESHOLD: Duration = Duration::from_secs(2);
/// Writes that take longer than this are logged.
const SLOW: Duration = Duration::from_millis(500);
/// The upper bound for the measured latency.
const MAX_LATENCY: Duration = Duration::from_secs(5);

/// A running node observes the time on every tick. Counting a pause would lengthen the election timeout just
/// when the store needs a leader.
const PAUSES: Pauses = Pauses { longer_than: Duration::from_millis(250), count_as: Duration::ZERO };

/// Tracks how long writes to the journal take.
#[derive(Debug, Default)]
pub(super) struct DiskLatency {
    stopwatch: Stopwatch,
    /// The size of the current write.
    bytes: usize,
    /// The time that the large entries of the current write add to the hang threshold.
    extra_time: Duration,
    /// The duration of the last write.
    latency: Duration,
    /// When a follower's next response is due during the current write.
    next: Duration,
}

impl DiskLatency {
    pub(super) fn begin(&mut self, now: Duration, bytes: usize, extra_time: Duration) {
        self.bytes = bytes;
        self.stopwatch = Stopwatch::start(now);
        self.extra_time = extra_time;
        self.next = now + HEARTBEAT;
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns for how long the current write has lasted.
    pub(super) fn elapsed(&self) -> Duration {
        self.stopwatch.elapsed()
    }

    pub(super) fn observe(&mut self, now: Duration) {
        self.stopwatch.check(now, PAUSES);
    }

    /// Returns the extra time that an election needs for two fsyncs in sequence: the candidate's own vote,
    /// then each voter's.
    pub(super) fn vote_delay(&self) -> Duration {
        2 * self.latency
    }

    /// Returns whether the current write is taking so long that the disk may be hung.
    pub(super) fn may_hang(&self, now: Duration) -> bool {
        self.stopwatch.elapsed_at(now) >= self.extra_time + HANG_THRESHOLD.max(4 * self.latency)
    }

    /// Records the end of a write, warns if it was slow, and returns its duration.
    pub(super) fn end(&mut self, node: &Cluster) -> Duration {
        self.observe(node.now());
        let latency = self.elapsed();
        if !self.extra_time.is_zero() {
            return latency; // this write says little about the next one
        }
        self.latency = latency.min(MAX_LATENCY);
        if latency > SLOW {
            let text = format!(
                "the store's disk is slow: a write took {latency:.1?}. Leases shorter than ten times that \
                 may expire"
            );
            warn_throttled(node, "slow disk", text);
        }
        latency
    }

    /// Returns whether a follower's response is due during a write. If so, schedules the next one.
    pub(super) fn is_response_due(&mut self, now: Duration) -> bool {
        let is_due = now >= self.next && !self.may_hang(now);
        if is_due {
            self.next = now + HEARTBEAT;
        }
        is_due
    }
}
