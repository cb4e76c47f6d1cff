//! One replicated write: its value, its version, and the earlier writes that its writer had seen.

use crate::clock::Stamp;
use crate::hash::hash_bytes;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// The node id of writes that continue another one, and so are no node's own: the renewal of an entry's lifetime, and its end. No node has it.
const CONTINUES: u64 = 0;

/// Identifies a write: its timestamp, node and boot number. Versions are ordered by these fields, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version {
    /// The timestamp: see [`KvMap::stamp`](crate::KvMap::stamp).
    pub stamp: Stamp,
    /// The writer's node id, which is never 0. A version with 0 marks the renewal or expiry of a TTL.
    pub node: u64,
    /// The writer's boot number. A restarted node does not know its earlier writes.
    pub boot: u64,
}

impl Version {
    fn is_of_the_same_life(self, other: Version) -> bool {
        (self.node, self.boot) == (other.node, other.boot)
    }

    /// Whether this renews or ends an entry that a node has written.
    pub(crate) fn continues(self) -> bool {
        self.node == CONTINUES
    }

    /// The next version of the same write, with the time in milliseconds. It is below that of every node that has seen the write, whatever the clocks say.
    fn continued(self, millis: u64) -> Version {
        match self.continues() {
            true => Version { boot: millis.max(self.boot.saturating_add(1)), ..self },
            false => Version { stamp: self.stamp.next(), node: CONTINUES, boot: millis },
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {:016x} at {}", self.node, self.stamp)
    }
}

/// The number of writers that a [`Saw`] remembers for a key. With more writers, a write that was overwritten on purpose may be
/// reported as lost, but every lost write is reported.
const WRITERS_REMEMBERED: usize = 8;

/// The writes of one key that a node has seen, as the newest version of each of the last eight writers.
///
/// One timestamp does not suffice: when A and B write concurrently and C overwrites B, B's timestamp does not show whether C
/// had also seen A's write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Version>")]
pub struct Saw(Vec<Version>);

impl Saw {
    /// Whether this write was seen.
    pub fn covers(&self, version: Version) -> bool {
        self.0.iter().any(|seen| seen.is_of_the_same_life(version) && seen.stamp >= version.stamp)
    }

    /// Adds a write.
    pub fn add(&mut self, version: Version) {
        if self.covers(version) {
            return;
        }
        self.0.retain(|seen| !seen.is_of_the_same_life(version));
        let newer = self.0.partition_point(|seen| *seen > version);
        self.0.insert(newer, version);
        self.0.truncate(WRITERS_REMEMBERED);
    }

    /// Adds all writes of another `Saw`.
    pub fn merge(&mut self, other: &Saw) {
        other.writes().for_each(|version| self.add(version));
    }

    /// The writes of nodes, the newest first. A `Saw` can also have a lifetime: see [`Entry::lifetime`].
    fn writes(&self) -> impl Iterator<Item = Version> {
        self.0.iter().copied().filter(|version| !version.continues())
    }
}

/// Sorts and bounds a list that a peer sent.
impl From<Vec<Version>> for Saw {
    fn from(versions: Vec<Version>) -> Saw {
        let mut saw = Saw::default();
        versions.into_iter().for_each(|version| saw.add(version));
        saw
    }
}

/// A write to one key.
// Stored and sent without names: a new field would make directories unreadable, see `Given` in `kv.rs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Which write this is.
    pub version: Version,
    /// The value. `None` marks a delete, which is kept so that older values stay deleted.
    pub value: Option<Bytes>,
    /// The earlier writes of this key that the writer had seen.
    pub saw: Saw,
}

impl Entry {
    /// Creates a write whose writer had seen these ones.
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
            saw.add(Version { stamp: version.stamp, node: CONTINUES, boot: millis.max(1) });
        }
        Entry { version, value, saw }
    }

    /// How long the value stays after this write. `None` is for ever.
    ///
    /// It is among the writes that the writer had seen, as one of no node with this write's timestamp: so it is stored and sent in the form of
    /// earlier releases, and they pass it on.
    pub fn lifetime(&self) -> Option<Duration> {
        let is_own = |seen: &&Version| seen.continues() && seen.stamp == self.version.stamp;
        self.saw
            .0
            .iter()
            .find(is_own)
            .filter(|_| self.value.is_some())
            .map(|own| Duration::from_millis(own.boot))
    }

    /// The same value with a new lifetime from this wall time on.
    pub(crate) fn renewed(&self, lifetime: Duration, wall: Duration) -> Entry {
        let version = self.version.continued(Stamp::at(wall).millis());
        Entry::new(version, self.value.clone(), &self.known(), Some(lifetime))
    }

    /// The delete at the end of the lifetime. It is the same on all nodes, and loses to a renewal at the same time.
    pub(crate) fn ended(&self) -> Entry {
        Entry::new(self.version.continued(0), None, &self.known(), None)
    }

    /// The wall time at which the lifetime began, on the clock of the node that wrote or renewed the entry.
    pub(crate) fn began(&self) -> Duration {
        let millis = if self.version.continues() { self.version.boot } else { self.version.stamp.millis() };
        Duration::from_millis(millis)
    }

    /// The writes that a node knows once it has this one.
    pub(crate) fn known(&self) -> Saw {
        let mut known = Saw::default();
        known.merge(&self.saw);
        known.merge(&Saw(vec![self.version]));
        known
    }

    /// The write of a node that this one is, or continues.
    pub(crate) fn origin(&self) -> Version {
        let continued = self.saw.writes().next().filter(|_| self.version.continues());
        continued.unwrap_or(self.version)
    }

    /// The position in the order of all writes of a key. The greatest write wins.
    ///
    /// The value's hash decides only if two processes write with the same node id and boot number.
    pub fn order(&self) -> (Version, u64) {
        (self.version, self.value_hash())
    }

    /// Whether the writer of this write had seen the other one, and so replaced it on purpose. Nothing is lost with the end of a lifetime.
    pub fn has_seen(&self, other: &Entry) -> bool {
        let (is_end, other) = (other.version.continues() && other.value.is_none(), other.origin());
        let same = self.version.is_of_the_same_life(other);
        let own_earlier = same && self.version.stamp > other.stamp;
        is_end || own_earlier || self.saw.covers(other)
    }

    /// The length of the value in bytes, 0 for a delete.
    pub fn len(&self) -> usize {
        self.value.as_ref().map_or(0, Bytes::len)
    }

    /// Whether there is no value, or an empty one.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn value_hash(&self) -> u64 {
        self.value.as_ref().map_or(0, |value| hash_bytes(value))
    }
}
