//! Paces the transfers of snapshots, so that a slow follower is not sent the same snapshot twice.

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
    /// When this node accepts the next snapshot.
    accepts_at: Duration,
    backoff: Backoff,
}

impl Default for Transfers {
    fn default() -> Transfers {
        Transfers { next: BTreeMap::new(), accepts_at: Duration::ZERO, backoff: BACKOFF }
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

    /// Returns false if a snapshot has failed too recently.
    pub(crate) fn may_receive(&self, now: Duration) -> bool {
        now >= self.accepts_at
    }

    pub(crate) fn finish_receiving(&mut self) {
        self.backoff.reset();
    }

    pub(crate) fn fail_receiving(&mut self, now: Duration) {
        self.accepts_at = now + self.backoff.next_delay();
    }
}
