//! The last-writer-wins map as a plain data type. Replicas that have applied the same writes are equal,
//! regardless of order.

mod chunks;
mod copy;
pub(crate) mod deadlines;
mod policy;
mod positions;
pub(crate) mod quota;
pub(crate) mod reserved;
pub(crate) mod rows;
pub(crate) mod table;
pub(crate) mod tombstones;
mod ttl;

use super::context::CausalContext;
use super::entry::Entry;
use super::version::Version;
use crate::limits::{Limits, WriteError, check_lengths};
use bytes::Bytes;
use devts_store::__private::hash::{hash_bytes, hash_words};
use devts_store::__private::stamp::RawStamp;
use devts_store::Stamp;
use policy::Policies;
use quota::Index;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;
use table::{Slot, Table};
use tombstones::{Cause, Tombstones, extended_retention};

pub use devts_store::RemoteChange as Change;

/// A write of one key, in the form in which it is replicated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// The key.
    pub key: String,
    /// The value and version written.
    pub entry: Entry,
}

/// A lost write: it was overwritten by a concurrent write, whose writer had not seen it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overwrote {
    /// The key.
    pub key: String,
    /// The write that won, and that all nodes keep.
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

/// What applying a write did. Unlike [`Applied`], it does not clone the value, which only watchers need.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// Whether readers can see a change.
    pub(crate) is_change: bool,
    pub(crate) lost: Option<Box<Overwrote>>,
}

/// The state of one key in a snapshot.
// This schema is frozen: see `format::kv`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyState {
    /// The winning write.
    pub(crate) entry: Entry,
    /// See [`Slot::context`].
    #[serde(rename = "seen")] // the name is part of the schema fingerprint
    pub(crate) context: CausalContext,
}

/// A copy of a whole map, which another replica can merge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot(Vec<(String, KeyState)>);

impl Snapshot {
    /// Returns the current write of each key, including tombstones.
    pub fn writes(&self) -> impl Iterator<Item = (&str, &Entry)> {
        self.0.iter().map(|(key, state)| (key.as_str(), &state.entry))
    }

    /// Removes the keys for which `keep` returns false.
    pub fn retain(&mut self, mut keep: impl FnMut(&str, &Entry) -> bool) {
        self.0.retain(|(key, state)| keep(key, &state.entry));
    }
}

/// The data structure behind [`Kv`](crate::Kv): a last-writer-wins map CRDT with tombstones.
///
/// Merging is commutative, associative and idempotent. The number of tombstones is bounded, as
/// [`Kv`](crate::Kv) describes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KvMap {
    table: Table,
    tombstones: Tombstones,
    policies: Policies,
    /// The greatest timestamp of an evicted tombstone. Other nodes may still have that tombstone, so new
    /// writes must be stamped later.
    pub(crate) newest_evicted: Option<Stamp>,
    /// The same, among the deletes and revocations that were released because every replica had received
    /// them.
    pub(crate) newest_released: Option<Stamp>,
    limits: Limits,
    bytes: usize,
    digest: u64,
}

impl KvMap {
    /// Creates an empty map.
    pub fn new(limits: Limits) -> KvMap {
        KvMap { limits, ..KvMap::default() }
    }

    /// Returns the value of a key, unless the key is [reserved](crate::Kv::reserve_prefix).
    pub fn get(&self, key: &str) -> Option<&Bytes> {
        self.value(key).filter(|_| !self.is_reserved(key))
    }

    /// Returns the value of any key, even of a reserved one.
    pub(crate) fn value(&self, key: &str) -> Option<&Bytes> {
        self.entry(key)?.value.as_ref()
    }

    /// Returns the current write of any key, which may be a tombstone.
    pub fn entry(&self, key: &str) -> Option<&Entry> {
        self.table.get(key).map(Slot::entry)
    }

    /// Returns whether this version of the key, or a later one, has been applied.
    pub(crate) fn has_applied(&self, key: &str, version: Version) -> bool {
        match self.entry(key) {
            Some(entry) => entry.version >= version,
            None => self.newest_evicted >= Some(version.stamp), // a later tombstone may have been evicted
        }
    }

    /// Returns all entries whose key starts with `prefix` and is not reserved, sorted by key.
    pub fn scan<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a Bytes)> {
        self.scan_after(prefix, None)
    }

    /// Like [`KvMap::scan`], but starts after the key `after`.
    pub fn scan_after<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a str, &'a Bytes)> {
        self.unreserved_after(prefix, after).filter_map(|(key, entry)| Some((key, entry.value.as_ref()?)))
    }

    /// Like [`KvMap::scan_after`], but includes tombstones and reserved keys. The time for a page of these
    /// entries does not depend on how many keys were deleted.
    pub fn entries_after<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a str, &'a Entry)> {
        let after = after.filter(|after| *after >= prefix);
        self.table
            .sorted(after.map_or(Bound::Included(prefix), Bound::Excluded))
            .take_while(move |(key, _)| key.starts_with(prefix))
            .map(|(key, slot)| (key, slot.entry()))
    }

    /// Returns the number of keys, including tombstones.
    pub fn entries(&self) -> usize {
        self.table.len()
    }

    /// Returns the number of keys that have a value.
    pub(crate) fn live_keys(&self) -> usize {
        self.table.len() - self.tombstones.len()
    }

    /// Returns the total size of all keys and values in bytes, excluding tombstones.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the capacity of the map.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Returns a hash of all current writes. Maps with the same writes have the same digest.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns the timestamp for a write of these keys.
    ///
    /// This is the wall-clock time, advanced past the current version of each key if necessary. A write
    /// therefore supersedes every write that its node has seen, regardless of clock skew.
    pub fn stamp<'a>(&self, keys: impl IntoIterator<Item = &'a str>, wall: Duration) -> Stamp {
        let replaced = keys.into_iter().filter_map(|key| Some(self.entry(key)?.version.stamp));
        replaced.chain(self.newest_evicted).map(Stamp::next).fold(Stamp::at(wall), Stamp::max)
    }

    /// Returns the lowest timestamp that a new tombstone may have.
    ///
    /// Tombstones are evicted in timestamp order. If a node's clock was ahead, all of them can be in the
    /// future, and a new one with the current time would be evicted immediately. In that case it is stamped
    /// after the newest.
    pub(crate) fn min_delete_stamp(&self, wall: Duration) -> Stamp {
        let after_newest = |cause| {
            let (first, _) = self.tombstones.of(cause).first()?;
            let (last, _) = self.tombstones.of(cause).last()?;
            (self.newest_evicted.is_some() && first.stamp > Stamp::at(wall)).then(|| last.stamp.next())
        };
        after_newest(Cause::Blind).max(after_newest(Cause::Unverified)).unwrap_or_default()
    }

    /// Validates a batch of local writes and builds them, without applying them. A value of `None` deletes
    /// the key.
    ///
    /// `version` must carry the [`stamp`](KvMap::stamp) for these keys. If a key occurs twice, its last value
    /// is used.
    ///
    /// # Errors
    ///
    /// Rejects the whole batch if a key or value is too long, or if the map would exceed its [`Limits`].
    pub fn prepare(
        &self,
        version: Version,
        values: impl IntoIterator<Item = (String, Option<Bytes>)>,
    ) -> Result<Vec<Write>, WriteError> {
        self.prepare_with_ttl(None, version, values)
    }

    /// Like [`KvMap::prepare`], with an optional TTL for the values.
    pub(crate) fn prepare_with_ttl(
        &self,
        ttl: Option<Duration>,
        version: Version,
        values: impl IntoIterator<Item = (String, Option<Bytes>)>,
    ) -> Result<Vec<Write>, WriteError> {
        let values: BTreeMap<String, Option<Bytes>> = values.into_iter().collect();
        self.check_limits(values.iter().map(|(key, value)| (key.as_str(), value.as_ref())))?;
        let write = |(key, value): (String, Option<Bytes>)| {
            let context = self.table.get(&key).map(Slot::context).unwrap_or_default();
            Write { entry: Entry::new(version, value, &context, ttl), key }
        };
        Ok(values.into_iter().map(write).collect())
    }

    /// Checks local writes of distinct keys against the size limits and the capacity of the map.
    pub(crate) fn check_limits<'a>(
        &self,
        values: impl IntoIterator<Item = (&'a str, Option<&'a Bytes>)>,
    ) -> Result<(), WriteError> {
        self.usage_after(self.usage(), values).map(drop)
    }

    /// Like [`KvMap::check_limits`], but starts from the given usage, and returns the usage after the writes.
    pub(crate) fn usage_after<'a>(
        &self,
        mut would_be: Limits,
        values: impl IntoIterator<Item = (&'a str, Option<&'a Bytes>)>,
    ) -> Result<Limits, WriteError> {
        let mut grows = false;
        for (key, value) in values {
            check_lengths(key, value)?;
            let len = |value: &Bytes| key.len() + value.len();
            let before = self.value(key).map(len);
            let after = value.map(len);
            if let Some(limits) = self.policies.quota_for(key).map(Index::limits) {
                // A quota makes space by eviction, unless the value alone exceeds it.
                if let Some(bytes) = after.filter(|bytes| *bytes > limits.bytes) {
                    let would_be = Limits { entries: 1, bytes };
                    return Err(WriteError::Full { would_be, limits: limits.clone() });
                }
                continue;
            }
            grows |= after > before;
            would_be.entries =
                (would_be.entries + usize::from(after.is_some())).saturating_sub(before.is_some().into());
            would_be.bytes = (would_be.bytes + after.unwrap_or(0)).saturating_sub(before.unwrap_or(0));
        }
        // Deletes and shorter values are accepted even above the limits, since they free up space. While a
        // quota is being indexed, the usage still includes some of its keys.
        let is_full = would_be.entries > self.limits.entries || would_be.bytes > self.limits.bytes;
        if grows && is_full && !self.is_indexing_quotas() {
            return Err(WriteError::Full { would_be, limits: self.limits.clone() });
        }
        Ok(would_be)
    }

    /// Applies a local or remote write. The greatest write by [`Entry::order`] wins.
    ///
    /// # Errors
    ///
    /// Fails if the key or the value is too long. [`Limits`] are not checked, so that replicas always
    /// converge.
    pub fn apply(&mut self, write: Write) -> Result<Applied, WriteError> {
        let outcome = self.apply_entry(&write.key, write.entry)?;
        Ok(self.describe(write.key, outcome))
    }

    /// Like [`KvMap::apply`], but returns only the outcome.
    pub(crate) fn apply_entry(&mut self, key: &str, entry: Entry) -> Result<Outcome, WriteError> {
        check_lengths(key, entry.value.as_ref())?;
        Ok(self.merge_key(key, KeyState { context: entry.context(), entry }))
    }

    fn describe(&self, key: String, Outcome { is_change, lost }: Outcome) -> Applied {
        let change = is_change.then(|| Change { value: self.value(&key).cloned(), key });
        Applied { change, lost: lost.map(|lost| *lost) }
    }

    /// Returns a copy of the whole map, which another replica can [merge](KvMap::merge).
    pub fn snapshot(&self) -> Snapshot {
        let state = |slot: &Slot| KeyState { entry: slot.entry().clone(), context: slot.context() };
        Snapshot(
            self.table.sorted(Bound::Unbounded).map(|(key, slot)| (key.to_owned(), state(slot))).collect(),
        )
    }

    /// Merges the snapshot of another map, and calls `applied` with the result for each key.
    ///
    /// # Errors
    ///
    /// Fails without merging anything if a key or a value is too long.
    pub fn merge(&mut self, snapshot: Snapshot, mut applied: impl FnMut(Applied)) -> Result<(), WriteError> {
        snapshot.writes().try_for_each(|(key, entry)| check_lengths(key, entry.value.as_ref()))?;
        for (key, state) in snapshot.0 {
            let outcome = self.merge_key(key.as_str(), state);
            applied(self.describe(key, outcome));
        }
        self.reindex_quotas();
        while self.is_indexing_quotas() {
            self.index_quotas();
        }
        Ok(())
    }

    /// Removes the keys that are not in `snapshot`, and calls `removed` for each one that had a value.
    ///
    /// The snapshot must come from a replica that has seen every write of this map. A key can then be missing
    /// from it only because it was deleted and its tombstone was evicted.
    pub fn retain(&mut self, snapshot: &Snapshot, mut removed: impl FnMut(Change)) {
        let keys: BTreeSet<&str> = snapshot.writes().map(|(key, _)| key).collect();
        let missing =
            self.table.sorted(Bound::Unbounded).map(|(key, _)| key).filter(|key| !keys.contains(key));
        for key in missing.map(str::to_owned).collect::<Vec<_>>() {
            if self.remove(&key).is_some_and(|entry| entry.value.is_some()) {
                removed(Change { key, value: None });
            }
        }
    }

    /// `key` is converted only if it is new, so a key that is already an `Arc` is not copied.
    fn merge_key(&mut self, key: impl AsRef<str> + Into<Arc<str>>, mut new: KeyState) -> Outcome {
        let Some(position) = self.table.find(key.as_ref()) else {
            let outcome = Outcome { is_change: new.entry.value.is_some(), lost: None };
            self.insert(key.into(), Slot::new(new.entry, new.context));
            return outcome;
        };
        let key = key.as_ref();
        let (_, slot) = &self.table.rows()[position];
        let current = slot.entry();
        let mut context = slot.context();
        let was_seen = context.covers(new.entry.original_version());
        context.merge(&new.context);
        let order = new.entry.compare(current);
        if order == Ordering::Greater {
            let is_renewal = new.entry.version.is_derived() && new.entry.value == current.value;
            let is_change = !is_renewal && (new.entry.value.is_some() || current.value.is_some());
            let outcome = Outcome { is_change, lost: self.conflict(key, &new.entry, current) };
            if let Some(retention) = extended_retention(key, &new.entry, current) {
                new.entry.set_retention(retention);
            }
            self.replace(key, position, Slot::new(new.entry, context));
            return outcome;
        }
        // The new write has lost. A duplicate of a write that has arrived before is not reported again.
        let is_duplicate = was_seen || order == Ordering::Equal;
        let lost = if is_duplicate { None } else { self.conflict(key, current, &new.entry) };
        match extended_retention(key, current, &new.entry) {
            Some(retention) => {
                let mut tombstone = current.clone();
                tombstone.set_retention(retention);
                self.replace(key, position, Slot::new(tombstone, context));
            }
            None => self.table.set_context(position, context),
        }
        Outcome { is_change: false, lost }
    }

    /// Adds a new key, and updates the totals.
    fn insert(&mut self, key: Arc<str>, mut slot: Slot) {
        let is_tombstone = slot.entry().value.is_none();
        slot.quota_place = self.policies.index_write(&key, slot.entry());
        self.add_to_totals(&key, slot.entry());
        self.table.push(key, slot);
        if is_tombstone {
            self.bound_tombstones();
        }
    }

    /// Makes `slot` the state of the key at `position`, and updates the totals.
    fn replace(&mut self, key: &str, position: usize, mut slot: Slot) {
        let is_tombstone = slot.entry().value.is_none();
        let previous = &self.table.rows()[position];
        self.policies.unindex_row(previous);
        slot.quota_place = self.policies.index_write(&previous.0, slot.entry());
        self.add_to_totals(key, slot.entry());
        let replaced = self.table.replace(position, slot);
        self.remove_from_totals(key, replaced.entry());
        if is_tombstone {
            self.bound_tombstones();
        }
    }

    /// Removes a key without leaving a tombstone.
    pub(super) fn remove(&mut self, key: &str) -> Option<Entry> {
        let row = self.table.remove(key)?;
        self.policies.unindex_row(&row);
        let entry = row.1.into_entry();
        self.remove_from_totals(key, &entry);
        Some(entry)
    }

    /// Returns the lost write, unless the writer of `winner` had seen `loser` and replaced it intentionally.
    fn conflict(&self, key: &str, winner: &Entry, loser: &Entry) -> Option<Box<Overwrote>> {
        let overwrote = || Overwrote { key: key.to_owned(), winner: winner.clone(), loser: loser.clone() };
        (!winner.has_seen(loser) && !self.is_reserved(key)).then(|| Box::new(overwrote()))
    }

    /// Adds an entry to the digest, and to the byte count or the tombstone index.
    fn add_to_totals(&mut self, key: &str, entry: &Entry) {
        self.digest = self.digest.wrapping_add(digest(key, entry));
        match &entry.value {
            Some(value) => self.bytes += key.len() + value.len(),
            None => self.tombstones.insert(key, entry),
        }
    }

    /// Removes an entry from the digest, and from the byte count or the tombstone index.
    fn remove_from_totals(&mut self, key: &str, entry: &Entry) {
        self.digest = self.digest.wrapping_sub(digest(key, entry));
        match &entry.value {
            Some(value) => self.bytes -= key.len() + value.len(),
            None => self.tombstones.remove(key, entry),
        }
    }
}

fn digest(key: &str, entry: &Entry) -> u64 {
    let Version { stamp, node, boot } = entry.version;
    hash_words(&[hash_bytes(key.as_bytes()), stamp.get(), node, boot, entry.value_hash()])
}
