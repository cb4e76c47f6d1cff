//! Notifications from a map: changes for watchers, and lost or rejected writes for operators.

use super::map::{Change, KvMap, Outcome, Overwrote};
use super::version::Version;
use crate::format::redact::redact_key;
use crate::limits::WriteError;
use bytes::Bytes;
use devts::Cluster;
use devts_store::__private::feed::Listeners;
use std::fmt;

/// The approximate size of a queued change or notice without its keys and values.
const ITEM_BYTES: usize = 100;

/// A problem with a write that an operator should know about. Notices are also logged.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice {
    /// A write was overwritten by a node that had not seen it. Every node that receives both writes reports
    /// this.
    Overwrote(Overwrote),
    /// A write from another node was rejected, so the replicas disagree about this key until it is written
    /// again.
    Refused {
        /// The key.
        key: String,
        /// The version of the rejected write.
        version: Version,
        /// The reason.
        why: Refusal,
    },
}

/// The reason why a write from another node was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// The key or value is too long.
    Write(WriteError),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::Write(error) => error.fmt(f),
        }
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Notice::Overwrote(Overwrote { key, winner, loser }) => {
                let key = redact_key(key);
                let winner = winner.version;
                let loser = loser.version;
                write!(f, "key {key:?}: the write by {winner} overwrote a concurrent write by {loser}")
            }
            Notice::Refused { key, version, why } => {
                let key = redact_key(key);
                write!(f, "key {key:?}: rejected the write by {version}: {why}")
            }
        }
    }
}

/// Delivers changes and notices to the listeners of a map, and logs the notices.
#[derive(Debug)]
pub(crate) struct Notifier {
    /// `None` until the node has joined. Until then, notices are not logged.
    pub(crate) cluster: Option<Cluster>,
    pub(crate) changes: Listeners<Change>,
    pub(crate) notices: Listeners<Notice>,
}

impl Notifier {
    /// Creates the sets of listeners. Each listener's queue will hold up to `bound` bytes.
    pub(crate) fn new(bound: usize) -> Notifier {
        Notifier { cluster: None, changes: Listeners::new(bound), notices: Listeners::new(bound) }
    }

    /// Reports a write of `key` that has just been applied to `map`.
    pub(crate) fn applied(&self, map: &KvMap, key: &str, Outcome { is_change, lost }: Outcome) {
        if is_change {
            self.changed(map, key);
        }
        self.lost(lost);
    }

    /// Reports the current value of a key to its watchers.
    #[inline]
    pub(crate) fn changed(&self, map: &KvMap, key: &str) {
        if self.changes.is_watched(key) && !map.is_reserved(key) {
            let change = Change { key: key.to_owned(), value: map.get(key).cloned() };
            let bytes = ITEM_BYTES + key.len() + change.value.as_ref().map_or(0, Bytes::len);
            self.changes.notify(key, &change, bytes);
        }
    }

    #[inline]
    pub(crate) fn lost(&self, lost: Option<Box<Overwrote>>) {
        if let Some(lost) = lost {
            let bytes = ITEM_BYTES + lost.key.len() + lost.winner.len() + lost.loser.len();
            self.notice("lost", &Notice::Overwrote(*lost), bytes);
        }
    }

    pub(crate) fn refused(&self, key: String, version: Version, error: WriteError) {
        let bytes = ITEM_BYTES + key.len();
        self.notice("refused", &Notice::Refused { key, version, why: Refusal::Write(error) }, bytes);
    }

    fn notice(&self, kind: &str, notice: &Notice, bytes: usize) {
        if let Some(cluster) = &self.cluster {
            devts::toolkit::warn_throttled(cluster, "devts::kv", kind, notice);
        }
        self.notices.notify("", notice, bytes);
    }
}
