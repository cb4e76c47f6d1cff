//! Measures the latency of the disk, so that a slow disk does not cause elections and a hung one does.

use super::timer::HEARTBEAT;
use devts::Cluster;
use devts::toolkit::warn_throttled;
use std::time::Duration;

/// A leader whose write takes longer, and four times as long as the one before, loses its office: its disk may hang.
const HANGS: Duration = Duration::from_secs(2);
/// The log mentions writes that take longer.
const SLOW: Duration = Duration::from_millis(500);
/// Longer writes count as this.
const LONGEST: Duration = Duration::from_secs(5);

/// A node that runs observes the time at every tick. A longer gap means that the process was paused.
const PAUSED: Duration = Duration::from_millis(250);

/// How long the disk takes.
#[derive(Debug, Default)]
pub(crate) struct DiskLatency {
    began: Duration,
    /// For the last write.
    took: Duration,
    /// When the next message is due that does not wait for the disk.
    next: Duration,
    /// When the node was last seen running.
    observed: Duration,
}

impl DiskLatency {
    pub(crate) fn begin(&mut self, now: Duration) {
        self.began = now;
        self.observed = now;
        self.next = now + HEARTBEAT;
    }

    /// Excludes a pause of the process from the duration of the current write. A pause says nothing about the disk,
    /// and counting it would lengthen the election timeout just when the store needs a leader.
    pub(crate) fn observe(&mut self, now: Duration) {
        let gap = now - std::mem::replace(&mut self.observed, now);
        if gap > PAUSED {
            self.began += gap;
        }
    }

    /// The time that a candidate needs in addition: it stores its own vote, and then each voter its own.
    pub(crate) fn of_votes(&self) -> Duration {
        2 * self.took
    }

    /// Whether a write that still runs takes so long that the disk may hang.
    pub(crate) fn may_hang(&self, now: Duration) -> bool {
        now >= self.began + HANGS.max(4 * self.took)
    }

    /// A write has ended.
    pub(crate) fn end(&mut self, node: &Cluster) {
        self.observe(node.now());
        let took = self.observed - self.began;
        self.took = took.min(LONGEST);
        if took > SLOW {
            let text = format!(
                "the disk of its store is slow: a write took {took:.1?}. Leases with a duration of less than ten times that can end"
            );
            warn_throttled(node, module_path!(), "slow disk", text);
        }
    }

    /// Whether a heartbeat is due during a write.
    pub(crate) fn is_heartbeat_due(&mut self, now: Duration) -> bool {
        let is_due = now >= self.next && !self.may_hang(now);
        if is_due {
            self.next = now + HEARTBEAT;
        }
        is_due
    }
}
