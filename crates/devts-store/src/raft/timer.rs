//! The election timer, which is also the heartbeat timer of a leader.

use std::time::Duration;

/// The interval between a leader's heartbeats.
pub(crate) const HEARTBEAT: Duration = Duration::from_millis(200);

/// The minimum election timeout. The actual timeout is randomized between this and twice as much.
pub(crate) const ELECTION: Duration = Duration::from_secs(1);

/// How many times in a row a node defers to a better candidate. It is limited because that candidate
/// may never campaign.
const MAX_YIELDED: u32 = 3;

/// How long a node waits in silence for the committed entries that it is missing. It then campaigns, because
/// the other disks may have lost these entries.
const MAX_TRANSFER: Duration = Duration::from_secs(120);

/// The size up to which an entry needs no [`extra_time`]. It covers a value or a command of 1 MiB.
const ORDINARY_BYTES: usize = 1536 << 10;
/// The time allowed for each byte: an assumed throughput of 1 MB/s, with a safety factor of two.
const TIME_PER_BYTE: Duration = Duration::from_micros(2);

pub(crate) fn transfer_time(bytes: usize) -> Duration {
    TIME_PER_BYTE * bytes as u32
}

/// Returns the time that is added to a timeout while an entry of this size is being sent or written.
pub(crate) fn extra_time(bytes: usize) -> Duration {
    if bytes > ORDINARY_BYTES { transfer_time(bytes) } else { Duration::ZERO }
}

#[derive(Debug, Default)]
pub(crate) struct ElectionTimer {
    /// When the next election starts, or the leader's next heartbeat is due.
    deadline: Duration,
    /// How many elections in a row this node has left to a better candidate.
    yielded: u32,
    /// When the Raft core last reset the timer, as it does for each message of a leader.
    heard_at: Duration,
}

impl ElectionTimer {
    pub(crate) fn deadline(&self) -> Duration {
        self.deadline
    }

    pub(crate) fn set(&mut self, deadline: Duration) {
        self.deadline = deadline;
    }

    pub(crate) fn note_heard(&mut self, now: Duration) {
        self.heard_at = now;
    }

    pub(crate) fn heard_at(&self) -> Duration {
        self.heard_at
    }

    /// Returns whether missing entries may still be on their way.
    pub(crate) fn awaits_entries(&self, now: Duration) -> bool {
        now < self.heard_at + MAX_TRANSFER
    }

    /// Returns whether this node should campaign now, given whether a peer knows a better candidate.
    pub(crate) fn should_campaign(&mut self, has_better_candidate: bool) -> bool {
        self.yielded = if has_better_candidate { (self.yielded + 1) % (MAX_YIELDED + 1) } else { 0 };
        self.yielded == 0
    }
}
