//! The replicated map as a plain data type. Replicas that have the same writes are equal, in whatever order these came.

use super::entry::{Entry, Saw, Version};
use crate::clock::Stamp;
use crate::hash::{hash_bytes, hash_words};
use crate::limits::{Limits, WriteError, check_lengths};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

/// The number of remembered deletes, and that of remembered ends of lifetimes. They keep older values out that still arrive, such as those of a node that was cut off.
const DELETES_MAX: usize = 100_000;

/// A write of one key, as nodes send it to each other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// The key.
    pub key: String,
    /// The value and version written.
    pub entry: Entry,
}

/// A change of a key's value that readers can see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: String,
    /// The new value, or `None` if the key was deleted.
    pub value: Option<Bytes>,
}

/// A lost write: a node overwrote it without having seen it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overwrote {
    /// The key.
    pub key: String,
    /// The write that all nodes keep.
    pub winner: Entry,
    /// The lost write.
    pub loser: Entry,
}

/// The result of applying a write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// The change that readers can see, if any.
    pub change: Option<Change>,
    /// The write that was lost, if any.
    pub lost: Option<Overwrote>,
}

/// The state of one key.
// As `Entry`, it cannot get another field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Cell {
    /// The current write, with those that its writer had seen.
    entry: Entry,
    /// All writes that have come here, and those that their writers had seen.
    #[serde(rename = "seen")] // nodes compare the names
    known: Saw,
}

/// A copy of a whole map, for another one to merge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot(Vec<(String, Cell)>);

impl Snapshot {
    /// The current write of each key, deletes included.
    pub fn writes(&self) -> impl Iterator<Item = (&str, &Entry)> {
        self.0.iter().map(|(key, cell)| (key.as_str(), &cell.entry))
    }

    /// Removes the keys for which `keep` returns false.
    pub fn retain(&mut self, mut keep: impl FnMut(&str, &Entry) -> bool) {
        self.0.retain(|(key, cell)| keep(key, &cell.entry));
    }
}

/// A replicated map from keys to values. Merging is commutative, associative and idempotent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KvMap {
    cells: BTreeMap<String, Cell>,
    /// The remembered deletes, the oldest first.
    deletes: BTreeSet<(Version, String)>,
    /// The same for keys whose lifetime has ended. They are usually many, and must not displace the deletes.
    ended: BTreeSet<(Version, String)>,
    /// The greatest timestamp of a forgotten delete, which other nodes may remember.
    pub(crate) forgotten: Option<Stamp>,
    limits: Limits,
    bytes: usize,
    digest: u64,
}

impl KvMap {
    /// Creates an empty map.
    pub fn new(limits: Limits) -> KvMap {
        KvMap { limits, ..KvMap::default() }
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&Bytes> {
        self.cells.get(key)?.entry.value.as_ref()
    }

    /// The current write of a key, which may be a delete.
    pub fn entry(&self, key: &str) -> Option<&Entry> {
        self.cells.get(key).map(|cell| &cell.entry)
    }

    /// Whether this write of a key has come here, or a later one.
    pub(crate) fn has(&self, key: &str, version: Version) -> bool {
        match self.entry(key) {
            Some(entry) => entry.version >= version,
            None => self.forgotten >= Some(version.stamp), // a later delete may be forgotten
        }
    }

    /// The current write of each key, deletes included.
    pub(crate) fn writes(&self) -> impl Iterator<Item = (&str, &Entry)> {
        self.cells.iter().map(|(key, cell)| (key.as_str(), &cell.entry))
    }

    /// All keys that start with `prefix` and their values, sorted by key.
    pub fn scan<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a Bytes)> {
        self.scan_after(prefix, None)
    }

    /// The same, from the first key after this one.
    pub(crate) fn scan_after<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a str, &'a Bytes)> {
        let after = after.filter(|after| *after >= prefix);
        self.cells
            .range::<str, _>((after.map_or(Bound::Included(prefix), Bound::Excluded), Bound::Unbounded))
            .take_while(move |(key, _)| key.starts_with(prefix))
            .filter_map(|(key, cell)| Some((key.as_str(), cell.entry.value.as_ref()?)))
    }

    /// The number of keys, with the deleted ones that are remembered.
    pub fn entries(&self) -> usize {
        self.cells.len()
    }

    /// The bytes of all keys and values.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// A hash of all current writes. Maps with the same writes have the same digest.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// The timestamp for a write of these keys: that of the wall clock, or a later one if what it replaces is not older.
    ///
    /// So a write replaces all that its node has seen, whatever the clocks say.
    pub fn stamp<'a>(&self, keys: impl IntoIterator<Item = &'a str>, wall: Duration) -> Stamp {
        let replaced = keys.into_iter().filter_map(|key| Some(self.entry(key)?.version.stamp));
        replaced.chain(self.forgotten).map(Stamp::next).fold(Stamp::at(wall), Stamp::max)
    }

    /// The lowest timestamp for a delete. If the clock of a node was ahead, all remembered deletes can be later than now. Then a new one must not be the
    /// next to be forgotten.
    pub(crate) fn delete_stamp(&self, wall: Duration) -> Stamp {
        let (first, last) = (self.deletes.first(), self.deletes.last());
        let is_ahead =
            self.forgotten.is_some() && first.is_some_and(|(version, _)| version.stamp > Stamp::at(wall));
        last.filter(|_| is_ahead).map_or_else(Stamp::default, |(version, _)| version.stamp.next())
    }

    /// Checks writes of this node, and returns them without applying them. `None` deletes a key.
    ///
    /// If one write is refused, all are. The version needs the [`stamp`](KvMap::stamp) for these keys. A key that occurs twice
    /// gets its last value.
    pub fn prepare(
        &self,
        version: Version,
        values: impl IntoIterator<Item = (String, Option<Bytes>)>,
    ) -> Result<Vec<Write>, WriteError> {
        self.prepare_for(None, version, values)
    }

    /// The same for values that have this lifetime.
    pub(crate) fn prepare_for(
        &self,
        lifetime: Option<Duration>,
        version: Version,
        values: impl IntoIterator<Item = (String, Option<Bytes>)>,
    ) -> Result<Vec<Write>, WriteError> {
        let values: BTreeMap<String, Option<Bytes>> = values.into_iter().collect();
        let gone = self.deletes.len() + self.ended.len();
        let mut would_be = Limits { entries: self.cells.len() - gone, bytes: self.bytes };
        let mut grows = false;
        for (key, value) in &values {
            check_lengths(key, value.as_ref())?;
            let len = |value: &Bytes| key.len() + value.len();
            let (before, after) = (self.get(key).map(len), value.as_ref().map(len));
            grows |= after > before;
            would_be.entries =
                would_be.entries + usize::from(after.is_some()) - usize::from(before.is_some());
            would_be.bytes = would_be.bytes + after.unwrap_or(0) - before.unwrap_or(0);
        }
        // Shorter values and deletes are accepted even above the limits, since they make room.
        if grows && (would_be.entries > self.limits.entries || would_be.bytes > self.limits.bytes) {
            return Err(WriteError::Full { would_be, limits: self.limits.clone() });
        }
        let write = |(key, value): (String, Option<Bytes>)| {
            let known = self.cells.get(&key).map(|cell| cell.known.clone()).unwrap_or_default();
            Write { entry: Entry::new(version, value, &known, lifetime), key }
        };
        Ok(values.into_iter().map(write).collect())
    }

    /// Applies a write of any node. The greatest write by [`Entry::order`] wins.
    ///
    /// # Errors
    ///
    /// When the key or the value is too long. [`Limits`] are not checked.
    pub fn apply(&mut self, write: Write) -> Result<Applied, WriteError> {
        check_lengths(&write.key, write.entry.value.as_ref())?;
        Ok(self.apply_cell(write.key, Cell { known: write.entry.known(), entry: write.entry }))
    }

    /// Copies the whole map, for another one to [merge](KvMap::merge).
    pub fn snapshot(&self) -> Snapshot {
        Snapshot(self.cells.iter().map(|(key, cell)| (key.clone(), cell.clone())).collect())
    }

    /// Merges the snapshot of another map, and calls `applied` with the result for each key.
    ///
    /// # Errors
    ///
    /// When a key or a value is too long. Nothing is merged then.
    pub fn merge(&mut self, snapshot: Snapshot, mut applied: impl FnMut(Applied)) -> Result<(), WriteError> {
        snapshot.writes().try_for_each(|(key, entry)| check_lengths(key, entry.value.as_ref()))?;
        snapshot.0.into_iter().for_each(|(key, cell)| applied(self.apply_cell(key, cell)));
        Ok(())
    }

    /// Removes the keys that a snapshot lacks, and calls `removed` with each change. For the snapshot of a map that has seen all
    /// writes of this one: its node has deleted them.
    pub fn retain(&mut self, snapshot: &Snapshot, mut removed: impl FnMut(Change)) {
        let given: BTreeSet<&str> = snapshot.writes().map(|(key, _)| key).collect();
        let lacks = |key: &&String| !given.contains(key.as_str());
        for key in self.cells.keys().filter(lacks).cloned().collect::<Vec<_>>() {
            if self.forget(&key).is_some_and(|entry| entry.value.is_some()) {
                removed(Change { key, value: None });
            }
        }
    }

    fn apply_cell(&mut self, key: String, new: Cell) -> Applied {
        let Some(cell) = self.cells.get_mut(&key) else {
            return self.insert(key, new);
        };
        let was_known = cell.known.covers(new.entry.origin());
        cell.known.merge(&new.known);
        if new.entry.order() > cell.entry.order() {
            let loser = std::mem::replace(&mut cell.entry, new.entry);
            let winner = cell.entry.clone();
            return self.replaced(key, winner, loser);
        }
        let unseen =
            !was_known && !cell.entry.has_seen(&new.entry) && new.entry.order() != cell.entry.order();
        let lost = unseen.then(|| Overwrote { key, winner: cell.entry.clone(), loser: new.entry });
        Applied { change: None, lost }
    }

    fn insert(&mut self, key: String, new: Cell) -> Applied {
        let change = new.entry.value.clone().map(|value| Change { key: key.clone(), value: Some(value) });
        self.count(&key, &new.entry);
        self.cells.insert(key, new);
        self.forget_deletes();
        Applied { change, lost: None }
    }

    fn replaced(&mut self, key: String, winner: Entry, loser: Entry) -> Applied {
        self.discount(&key, &loser);
        self.count(&key, &winner);
        self.forget_deletes();
        let is_renewal = winner.version.continues() && winner.value == loser.value;
        let visible = !is_renewal && (winner.value.is_some() || loser.value.is_some());
        let change = visible.then(|| Change { key: key.clone(), value: winner.value.clone() });
        let lost = (!winner.has_seen(&loser)).then_some(Overwrote { key, winner, loser });
        Applied { change, lost }
    }

    /// Forgets the oldest deletes and ends beyond [`DELETES_MAX`].
    fn forget_deletes(&mut self) {
        let oldest = |map: &KvMap| {
            let full = [&map.deletes, &map.ended].into_iter().find(|gone| gone.len() > DELETES_MAX);
            full.and_then(|gone| gone.first().cloned())
        };
        while let Some((version, key)) = oldest(self) {
            self.forgotten = self.forgotten.max(Some(version.stamp));
            self.forget(&key);
        }
    }

    fn forget(&mut self, key: &str) -> Option<Entry> {
        let cell = self.cells.remove(key)?;
        self.discount(key, &cell.entry);
        Some(cell.entry)
    }

    /// Adds a write to the totals.
    fn count(&mut self, key: &str, entry: &Entry) {
        self.digest = self.digest.wrapping_add(digest(key, entry));
        match &entry.value {
            Some(value) => self.bytes += key.len() + value.len(),
            None => _ = self.gone(entry.version).insert((entry.version, key.to_owned())),
        }
    }

    /// Removes a write from the totals.
    fn discount(&mut self, key: &str, entry: &Entry) {
        self.digest = self.digest.wrapping_sub(digest(key, entry));
        match &entry.value {
            Some(value) => self.bytes -= key.len() + value.len(),
            None => _ = self.gone(entry.version).remove(&(entry.version, key.to_owned())),
        }
    }

    /// Where such a delete is remembered.
    fn gone(&mut self, version: Version) -> &mut BTreeSet<(Version, String)> {
        if version.continues() { &mut self.ended } else { &mut self.deletes }
    }
}

fn digest(key: &str, entry: &Entry) -> u64 {
    let Version { stamp, node, boot } = entry.version;
    hash_words(&[hash_bytes(key.as_bytes()), stamp.get(), node, boot, entry.value_hash()])
}
