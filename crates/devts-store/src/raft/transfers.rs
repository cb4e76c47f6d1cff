//! Paces the transfers of snapshots, so that a slow follower is not sent the same snapshot twice.

use crate::storage::record::DiskId;
use devts::NodeId;
use devts::toolkit::Backoff;
use devts_proto::sorted::SortedMap;
use std::time::Duration;

/// The minimum delay between two snapshots to the same follower.
const RETRY: Duration = Duration::from_secs(3);
/// How long a follower declines snapshots after a failure, such as a full disk.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

#[derive(Debug)]
pub(crate) struct Transfers {
    /// The last receiver with each disk, and when it may be sent its next snapshot.
    next: SortedMap<DiskId, (NodeId, Duration)>,
    /// The term of the last snapshot that has failed, and until when offers up to that term are declined.
    /// The leader of a later term need not wait, because its predecessor may have died during the transfer.
    declined: Option<(u64, Duration)>,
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

    /// Returns false if a snapshot of this term, or of a later one, has failed too recently.
    pub(crate) fn may_receive(&self, term: u64, now: Duration) -> bool {
        self.declined.is_none_or(|(failed_term, until)| term > failed_term || now >= until)
    }

    pub(crate) fn finish_receiving(&mut self) {
        self.backoff.reset();
        self.failure = None;
    }

    pub(crate) fn fail_receiving(&mut self, term: u64, why: String, now: Duration) {
        self.failure = Some(why);
        self.declined = Some((term, now + self.backoff.next_delay()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node that repairs its files requests a snapshot from each peer in turn, all in the same term.
    #[test]
    fn failure_delays_all_snapshots_except_those_of_a_later_term() {
        let mut transfers = Transfers::default();
        transfers.fail_receiving(5, "the disk is full".into(), Duration::ZERO);
        assert_eq!([4, 5, 6].map(|term| transfers.may_receive(term, Duration::ZERO)), [false, false, true]);
        assert!(transfers.may_receive(5, Duration::from_secs(1)));
    }
}
