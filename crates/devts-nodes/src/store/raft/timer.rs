//! The election timer, which is also the heartbeat timer of a leader.

use std::time::Duration;

/// The leader's pause between two heartbeats.
pub(crate) const HEARTBEAT: Duration = Duration::from_millis(200);

/// A follower that has not heard of a leader for this time, and up to twice as long, asks for votes.
pub(crate) const ELECTION: Duration = Duration::from_secs(1);

/// So often in a row a node leaves the election to one with a further log. That one may have a reason not to lead.
const MAX_YIELDED: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct ElectionTimer {
    /// When the next election starts, or the leader's next heartbeat is due.
    deadline: Duration,
    /// How many elections in a row this node has left to a peer with a more recent log.
    yielded: u32,
}

impl ElectionTimer {
    pub(crate) fn deadline(&self) -> Duration {
        self.deadline
    }

    pub(crate) fn set(&mut self, deadline: Duration) {
        self.deadline = deadline;
    }

    /// Whether this node should campaign now, given whether a peer has a more recent log.
    pub(crate) fn should_campaign(&mut self, is_behind: bool) -> bool {
        self.yielded = if is_behind { (self.yielded + 1) % (MAX_YIELDED + 1) } else { 0 };
        self.yielded == 0
    }
}
