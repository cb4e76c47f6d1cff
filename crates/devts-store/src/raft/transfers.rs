//! Paces the transfers of snapshots, so that a slow follower is not sent the same snapshot twice.

use crate::storage::record::DiskId;
use devts::NodeId;
use devts::toolkit::Backoff;
use devts_proto::sorted::SortedMap;
use std::time::Duration;

/// The minimum delay between two snapshots to the same follower.
const RETRY: Duration = Duration::from_secs(3);
/// How long a follower declines the snapshots of a leader after one has failed, for example on a full disk.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

#[derive(Debug)]
pub(crate) struct Transfers {
    /// The last receiver with each disk, and when it may be sent its next snapshot.
    next: SortedMap<DiskId, (NodeId, Duration)>,
    /// The sender of the last snapshot that has failed, and when this node accepts its next one. Other senders
    /// need not wait, because the cause may have been the end of that sender.
    declined: Option<(DiskId, Duration)>,
    backoff: Backoff,
    failure: Option<String>,
}

impl Default for Transfers {
    fn default() -> Transfers {
        Transfers { next: SortedMap::new(), declined: None, backoff: BACKOFF, failure: None }
    }
}

impl Transfers {
    /// A restarted node need not wait: a transfer to its previous process can no longer arrive.
    pub(crate) fn may_send(&self, to: DiskId, node: NodeId, now: Duration) -> bool {
        self.next.get(&to).is_none_or(|(receiver, next)| *receiver != node || now >= *next)
    }

    pub(crate) fn start_sending(&mut self, to: DiskId, node: NodeId) {
        self.next.insert(to, (node, Duration::MAX));
    }

    pub(crate) fn finish_sending(&mut self, to: DiskId, node: NodeId, now: Duration) {
        if let Some((_, next)) = self.next.get_mut(&to).filter(|(receiver, _)| *receiver == node) {
            *next = now + RETRY;
        }
    }

    /// Returns why the last snapshot could not be received.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// Returns false if a snapshot of this sender has failed too recently.
    pub(crate) fn may_receive(&self, from: DiskId, now: Duration) -> bool {
        self.declined.is_none_or(|(sender, until)| sender != from || now >= until)
    }

    pub(crate) fn finish_receiving(&mut self) {
        self.backoff.reset();
        self.failure = None;
    }

    pub(crate) fn fail_receiving(&mut self, from: DiskId, why: String, now: Duration) {
        self.failure = Some(why);
        self.declined = Some((from, now + self.backoff.next_delay()));
    }
}
