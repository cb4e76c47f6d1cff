//! Keeps local reads from going back to an earlier state after a restart.
//!
//! The previous process may have applied any entry of its log, but the journal marks only some as committed.
//! For the others, reads wait until a leader has decided. That wait is short, because they need no quorum.

use crate::raft::replica::Replica;
use std::time::Duration;

/// Enough for an election after all nodes have restarted.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// What the log held when it was opened. The default is that of a new disk.
#[derive(Debug, Default)]
pub(in crate::server) struct Restart {
    /// No local read runs before this index is applied.
    pub(super) committed: u64,
    last: u64,
    waits_until: Duration,
}

impl Restart {
    pub(in crate::server) fn new(replica: &Replica, now: Duration) -> Restart {
        Restart { committed: replica.committed(), last: replica.last().index, waits_until: now + MAX_WAIT }
    }

    /// Returns whether local reads still wait for the end of that log.
    pub(super) fn is_pending(&self, replica: &Replica, now: Duration) -> bool {
        replica.applied() < self.last
            && now < self.waits_until
            && !replica.has_caught_up(replica.applied_at())
    }
}
