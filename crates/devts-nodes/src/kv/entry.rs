//! A replicated write: its value, its version, and its causal context (the earlier writes that its writer had
//! seen).

mod revision;

use crate::clock::Stamp;
use crate::hash::hash_bytes;
use bytes::Bytes;
use revision::Revision;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::cmp::Ordering;
use std::fmt;
use std::time::Duration;

/// The node id in *derived* versions: those of updates, TTL renewals and expiry tombstones. They derive from
/// an earlier write and belong to no node. Real node ids are never 0.
const DERIVED: u64 = 0;

/// Identifies a write: its timestamp, node and boot number. Versions are ordered by these fields, in this
/// order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version {
    /// The timestamp: see [`KvMap::stamp`](crate::KvMap::stamp).
    pub stamp: Stamp,
    /// The writer's node id, which is never 0. A version with 0 marks an
    /// [update](crate::KvHandle::update), or the renewal or expiry of a TTL.
    pub node: u64,
    /// The writer's boot number. It is needed because a restarted node may not remember its earlier writes.
    pub boot: u64,
}

impl Version {
    fn is_same_incarnation(self, other: Version) -> bool {
        (self.node, self.boot) == (other.node, other.boot)
    }

    /// Returns whether this is the version of an update, a TTL renewal or an expiry tombstone.
    pub(crate) fn is_derived(self) -> bool {
        self.node == DERIVED
    }

    /// Returns the next version derived from the same original write. `millis` is stored in the `boot` field.
    ///
    /// The result has the next timestamp and node id 0, so it loses to every write by a node that has seen
    /// the original write, regardless of clock skew.
    fn derived(self, millis: u64) -> Version {
        match self.is_derived() {
            true => Version { boot: millis.max(self.boot.saturating_add(1)), ..self },
            false => Version { stamp: self.stamp.next(), node: DERIVED, boot: millis },
        }
    }

    /// Returns the revision, if this is the version of an update or is derived from one.
    fn revision(self) -> Option<Revision> {
        Revision::of(self.boot).filter(|_| self.is_derived())
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {:016x} at {}", self.node, self.stamp)
    }
}

/// The number of writers that a [`Saw`] tracks per key. With more writers, an intentional overwrite may be
/// reported as a lost write, but a lost write is never missed.
const MAX_WRITERS: usize = 8;

/// The writes of one key that a node has seen: a version vector, bounded to the eight most recent writers.
///
/// It is used to detect concurrent writes. A single timestamp would not be enough: if A and B write
/// concurrently and C overwrites B, B's timestamp does not show whether C had also seen A's write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Version>")]
pub struct Saw(Versions);

/// A key with one writer and a TTL needs two versions, which therefore do not allocate.
type Versions = SmallVec<[Version; 2]>;

impl Saw {
    /// Returns whether the write with this version has been seen.
    pub fn covers(&self, version: Version) -> bool {
        self.0.iter().any(|seen| seen.is_same_incarnation(version) && seen.stamp >= version.stamp)
    }

    /// Records a write as seen.
    pub fn add(&mut self, version: Version) {
        if self.covers(version) {
            return;
        }
        self.0.retain(|seen| !seen.is_same_incarnation(version));
        let newer = self.0.partition_point(|seen| *seen > version);
        self.0.insert(newer, version);
        self.0.truncate(MAX_WRITERS);
    }

    /// Adds all writes of another `Saw`.
    pub fn merge(&mut self, other: &Saw) {
        other.writes().for_each(|version| self.add(version));
    }

    /// Returns the versions of real writes, newest first. This skips the TTL marker (see
    /// [`Entry::lifetime`]).
    fn writes(&self) -> impl Iterator<Item = Version> {
        self.0.iter().copied().filter(|version| !version.is_derived())
    }
}

/// Sorts and truncates the list, since it may have come from a peer.
impl From<Vec<Version>> for Saw {
    fn from(versions: Vec<Version>) -> Saw {
        let mut saw = Saw::default();
        versions.into_iter().for_each(|version| saw.add(version));
        saw
    }
}

/// A write to one key.
// Encoded with postcard, which has no field names. A new field would make existing data directories
// unreadable. See `Given` in `node.rs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The version that identifies and orders this write.
    pub version: Version,
    /// The value. `None` is a tombstone, which keeps older values from reappearing after a delete.
    pub value: Option<Bytes>,
    /// The earlier writes of this key that the writer had seen.
    pub saw: Saw,
}

impl Entry {
    /// Creates a write. `known` is what the writer has seen of the key, and `lifetime` is the TTL.
    pub(crate) fn new(
        version: Version,
        value: Option<Bytes>,
        known: &Saw,
        lifetime: Option<Duration>,
    ) -> Entry {
        let mut saw = Saw::default();
        saw.merge(known);
        if let Some(lifetime) = lifetime {
            let millis = u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX);
            saw.add(Version { stamp: version.stamp, node: DERIVED, boot: millis.max(1) });
        }
        Entry { version, value, saw }
    }

    /// Returns the TTL of the value, or `None` if it never expires.
    pub fn lifetime(&self) -> Option<Duration> {
        // The format of an entry is frozen, so the TTL is encoded as a marker in `saw`: a derived version
        // with this write's timestamp, and the TTL in milliseconds as `boot`. Releases without TTLs store and
        // forward the marker like any other version.
        let is_ttl_marker = |seen: &&Version| seen.is_derived() && seen.stamp == self.version.stamp;
        self.saw
            .0
            .iter()
            .find(is_ttl_marker)
            .filter(|_| self.value.is_some())
            .map(|marker| Duration::from_millis(marker.boot))
    }

    /// Returns a renewal of this entry: the same value, with a TTL that starts at `wall`.
    pub(crate) fn renewed(&self, lifetime: Duration, wall: Duration) -> Entry {
        let boot = match self.version.revision() {
            Some(revision) => revision.renewed(wall, lifetime).get(),
            None => Stamp::at(wall).millis(),
        };
        Entry::new(self.version.derived(boot), self.value.clone(), &self.known(), Some(lifetime))
    }

    /// Returns an update of this entry, or `None` if its revisions are exhausted.
    ///
    /// The version of an update is derived, so the update loses to every put and delete that supersedes the
    /// original write. Its [`Revision`] makes it win over the renewals and the expiry of this entry.
    pub(crate) fn updated(&self, value: Bytes, lifetime: Option<Duration>, wall: Duration) -> Option<Entry> {
        let revision = Revision::after(self.version.revision(), wall, lifetime.unwrap_or_default())?;
        Some(Entry::new(self.version.derived(revision.get()), Some(value), &self.known(), lifetime))
    }

    /// Returns the tombstone that expires this entry. Every node computes the same tombstone, and it loses to
    /// a concurrent renewal.
    pub(crate) fn expiry_tombstone(&self) -> Entry {
        Entry::new(self.version.derived(0), None, &self.known(), None)
    }

    /// Returns the wall-clock time at which the TTL started, on the node that wrote or renewed the entry.
    pub(crate) fn ttl_start(&self) -> Duration {
        if let Some(revision) = self.version.revision() {
            return revision.deadline().saturating_sub(self.lifetime().unwrap_or_default());
        }
        let millis = if self.version.is_derived() { self.version.boot } else { self.version.stamp.millis() };
        Duration::from_millis(millis)
    }

    /// Returns the causal context of this write, including the write itself.
    pub(crate) fn known(&self) -> Saw {
        let mut known = Saw::default();
        known.merge(&self.saw);
        if !self.version.is_derived() {
            known.add(self.version);
        }
        known
    }

    /// Returns the version of the original write: this entry's own version, or the one that it updates,
    /// renews or expires.
    pub(crate) fn origin(&self) -> Version {
        let derived = self.saw.writes().next().filter(|_| self.version.is_derived());
        derived.unwrap_or(self.version)
    }

    /// Returns the sort key for last-writer-wins. Among the writes of a key, the greatest wins.
    ///
    /// The hash of the value breaks the tie if two processes write with the same node id and boot number.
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
        let other = other.origin();
        let same_writer = self.version.is_same_incarnation(other);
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
