//! A replicated write: its value, its version and its causal context. [`super::order`] defines which of two
//! entries wins.

use super::context::CausalContext;
use super::order::Rank;
use super::version::Version;
use bytes::Bytes;
use devts_store::__private::hash::hash_bytes;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::time::Duration;

/// The [retention](Entry::retention) of a tombstone that is needed only until every replica has received it.
pub(crate) const UNTIL_RECEIVED: Duration = Duration::from_millis(1);
/// The retention of a revocation whose key is not known to have had a value, so that its TTL is unknown too.
/// Such a tombstone must not displace the revocations of keys that had a value.
pub(crate) const UNVERIFIED: Duration = Duration::from_millis(2);

/// A write to one key.
// This schema is frozen: see `format::kv`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The version that identifies and orders this write.
    pub version: Version,
    /// The value. `None` is a tombstone, which keeps older values from reappearing after a delete.
    pub value: Option<Bytes>,
    /// The earlier writes of this key that the writer had seen.
    pub saw: CausalContext,
}

impl Entry {
    /// Creates a write. `seen` is what the writer has seen of the key.
    pub(crate) fn new(
        version: Version,
        value: Option<Bytes>,
        seen: &CausalContext,
        ttl: Option<Duration>,
    ) -> Entry {
        let mut saw = CausalContext::default();
        saw.merge(seen);
        if let Some(ttl) = ttl {
            saw.set_ttl(version, ttl);
        }
        Entry { version, value, saw }
    }

    /// Returns the TTL of the value, or `None` if it never expires.
    pub fn lifetime(&self) -> Option<Duration> {
        self.saw.ttl(self.version).filter(|_| self.value.is_some())
    }

    /// Returns whether this is the tombstone of a delete, as opposed to an expiry, an eviction or a rename.
    pub fn is_delete(&self) -> bool {
        self.value.is_none() && !self.version.is_derived()
    }

    /// Returns whether the TTL has been renewed since the value was written.
    ///
    /// This can miss a renewal that extends the TTL of a created or updated value, if the clock of the
    /// renewing node is behind that of the writer.
    pub fn is_renewed(&self) -> bool {
        self.lifetime().is_some_and(|ttl| self.rank().is_renewal(ttl))
    }

    /// Returns the time for which a tombstone asks to be kept. It is stored in place of a TTL.
    pub(crate) fn retention(&self) -> Option<Duration> {
        self.saw.ttl(self.version).filter(|_| self.value.is_none())
    }

    /// Sets or replaces the retention of a tombstone.
    pub(crate) fn set_retention(&mut self, retention: Duration) {
        *self = Entry::new(self.version, None, &self.saw, Some(retention));
    }

    fn rank(&self) -> Rank {
        self.version.into()
    }

    /// Returns a write that is derived from this entry.
    fn derive(&self, rank: Rank, value: Option<Bytes>, ttl: Option<Duration>) -> Entry {
        Entry::new(rank.into(), value, &self.context(), ttl)
    }

    /// Returns a renewal of this entry: the same value, with a TTL that starts at `wall`.
    pub(crate) fn renewed(&self, ttl: Duration, wall: Duration) -> Entry {
        self.derive(self.rank().renewed(wall, ttl), self.value.clone(), Some(ttl))
    }

    /// Returns an update of this entry, or `None` if its revisions are exhausted.
    pub(crate) fn updated(&self, value: Bytes, ttl: Option<Duration>, wall: Duration) -> Option<Entry> {
        let rank = self.rank().updated(wall, ttl.unwrap_or_default())?;
        Some(self.derive(rank, Some(value), ttl))
    }

    /// Returns the tombstone that expires this entry. Every node computes the same tombstone.
    pub(crate) fn expiry_tombstone(&self) -> Entry {
        self.derive(self.rank().next(), None, None)
    }

    /// Returns the wall-clock time at which the TTL started, on the node that wrote or renewed the entry.
    pub(crate) fn ttl_start(&self) -> Duration {
        self.rank().ttl_start(self.lifetime().unwrap_or_default())
    }

    /// Returns the causal context of this write, including the write itself.
    pub(crate) fn context(&self) -> CausalContext {
        let mut context = CausalContext::default();
        context.merge(&self.saw);
        if !self.version.is_derived() {
            context.add(self.version);
        }
        context
    }

    /// Returns the version of the original write: this entry's own version, or the one that it updates,
    /// renews or expires.
    pub(crate) fn original_version(&self) -> Version {
        let original = self.saw.writes().next().filter(|_| self.version.is_derived());
        original.unwrap_or(self.version)
    }

    /// Returns the sort key for last-writer-wins. Among the writes of a key, the greatest wins.
    ///
    /// The hash of the value, which is 0 for a tombstone, breaks ties. Versions can be equal if two nodes
    /// update, renew or expire the same entry, or if two processes have the same node id and boot number.
    pub fn order(&self) -> (Version, u64) {
        (self.version, self.value_hash())
    }

    /// Compares the [`order`](Entry::order) of two entries, and hashes their values only if that is needed.
    pub(crate) fn compare(&self, other: &Entry) -> Ordering {
        self.version.cmp(&other.version).then_with(|| self.value_hash().cmp(&other.value_hash()))
    }

    /// Returns whether the writer of this entry had seen `other`, and therefore replaced it intentionally.
    ///
    /// Always true if `other` is an expiry tombstone, because overwriting one loses no data.
    pub fn has_seen(&self, other: &Entry) -> bool {
        let is_expiry = other.version.is_derived() && other.value.is_none();
        let other = other.original_version();
        let same_writer = self.version.has_same_writer(other);
        let is_own_earlier_write = same_writer && self.version.stamp > other.stamp;
        is_expiry || is_own_earlier_write || self.saw.covers(other)
    }

    /// Returns the length of the value in bytes, or 0 for a tombstone.
    pub fn len(&self) -> usize {
        self.value.as_ref().map_or(0, Bytes::len)
    }

    /// Returns whether the entry is a tombstone or has an empty value.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn value_hash(&self) -> u64 {
        self.value.as_ref().map_or(0, |value| hash_bytes(value))
    }
}
