//! The snapshot transfers that are in progress, so that a slow follower is not sent the same snapshot twice.

use crate::storage::record::DiskId;
use std::collections::BTreeMap;
use std::time::Duration;

/// The minimum delay between two snapshots to the same follower.
const RETRY: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct Transfers {
    /// When each follower may be sent its next snapshot.
    next: BTreeMap<DiskId, Duration>,
    is_receiving: bool,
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

    /// Returns false if another snapshot is already being received.
    pub(crate) fn start_receiving(&mut self) -> bool {
        !std::mem::replace(&mut self.is_receiving, true)
    }

    pub(crate) fn finish_receiving(&mut self) {
        self.is_receiving = false;
    }
}
