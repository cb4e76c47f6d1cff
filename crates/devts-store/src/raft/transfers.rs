//! The snapshot transfers that are in progress, so that a slow follower is not sent the same snapshot twice.

use crate::storage::record::DiskId;
use devts::toolkit::Backoff;
use std::collections::BTreeMap;
use std::time::Duration;

/// The minimum delay between two snapshots to the same follower.
const RETRY: Duration = Duration::from_secs(3);
/// How long a follower declines snapshots after a failure, such as a full disk.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

#[derive(Debug)]
pub(crate) struct Transfers {
    /// When each follower may be sent its next snapshot.
    next: BTreeMap<DiskId, Duration>,
    is_receiving: bool,
    /// When this node accepts the next snapshot.
    accepts_at: Duration,
    backoff: Backoff,
}

impl Default for Transfers {
    fn default() -> Transfers {
        Transfers { next: BTreeMap::new(), is_receiving: false, accepts_at: Duration::ZERO, backoff: BACKOFF }
    }
}

impl Transfers {
    pub(crate) fn may_send(&self, to: DiskId, now: Duration) -> bool {
        self.next.get(&to).is_none_or(|next| now >= *next)
    }

    pub(crate) fn start_sending(&mut self, to: DiskId) {
        self.next.insert(to, Duration::MAX);
    }

    pub(crate) fn finish_sending(&mut self, to: DiskId, now: Duration) {
        self.next.insert(to, now + RETRY);
    }

    pub(crate) fn is_receiving(&self) -> bool {
        self.is_receiving
    }

    /// Returns false if another snapshot is being received, or has failed too recently.
    pub(crate) fn start_receiving(&mut self, now: Duration) -> bool {
        now >= self.accepts_at && !std::mem::replace(&mut self.is_receiving, true)
    }

    pub(crate) fn finish_receiving(&mut self) {
        self.is_receiving = false;
        self.backoff.reset();
    }

    pub(crate) fn fail_receiving(&mut self, now: Duration) {
        self.is_receiving = false;
        self.accepts_at = now + self.backoff.next_delay();
    }
}
