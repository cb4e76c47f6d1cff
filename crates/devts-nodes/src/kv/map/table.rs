//! The layout of a map in memory.
//!
//! Everything about a key is in one row of a dense vector, so a read or an overwrite costs one hash lookup
//! regardless of the size of the map. A snapshot shares that vector instead of copying it. A B-tree of the
//! keys serves scans, and changes only when a key is added or removed.

use super::chunks::Chunks;
use super::deadlines::{Deadline, DeadlineIndex, DeadlineSource, RemainingTtl};
use super::positions::Positions;
use super::quota::QuotaPlace;
use crate::kv::context::CausalContext;
use crate::kv::entry::Entry;
use std::collections::{BTreeSet, btree_set};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

/// A key and its state.
pub(crate) type Row = (Arc<str>, Slot);

/// The state of one key.
#[derive(Clone, Debug)]
pub(crate) struct Slot {
    entry: Entry,
    /// The causal context of the key, if it differs from that of `entry`. That happens only after concurrent
    /// writes.
    wider_context: Option<Box<CausalContext>>,
    /// When `entry` expires on this node. A new entry gets a new slot, so a deadline never outlives its
    /// entry.
    deadline: Option<Deadline>,
    /// Where a quota has indexed the key, if one has.
    pub(super) quota_place: Option<QuotaPlace>,
}

impl Slot {
    pub(crate) fn new(entry: Entry, context: CausalContext) -> Slot {
        let mut slot = Slot { entry, wider_context: None, deadline: None, quota_place: None };
        slot.set_context(context);
        slot
    }

    /// Returns the winning write.
    pub(crate) fn entry(&self) -> &Entry {
        &self.entry
    }

    pub(super) fn into_entry(self) -> Entry {
        self.entry
    }

    /// Returns the causal context of the key: every write that arrived here, and every write that their
    /// writers had seen.
    pub(crate) fn context(&self) -> CausalContext {
        self.wider_context.as_deref().cloned().unwrap_or_else(|| self.entry.context())
    }

    fn set_context(&mut self, context: CausalContext) {
        self.wider_context = (context != self.entry.context()).then(|| Box::new(context));
    }

    pub(super) fn deadline(&self) -> Option<Deadline> {
        self.deadline
    }

    /// Returns the remaining TTL for a snapshot, or `None` if the entry has no TTL. An entry without a
    /// deadline has its full TTL left.
    pub(crate) fn countdown(&self, now: Duration) -> Option<RemainingTtl> {
        let full = RemainingTtl { time: self.entry.lifetime()?, source: DeadlineSource::Assumed };
        Some(self.deadline.map_or(full, |deadline| deadline.remaining(now)))
    }

    /// Sets the remaining TTL of a slot that is in no table, as of the time zero.
    pub(crate) fn set_countdown(&mut self, RemainingTtl { time, source }: RemainingTtl) {
        self.deadline = Some(Deadline::new(source, time));
    }
}

/// Ignores the deadline and the quota, which are local to a node.
impl PartialEq for Slot {
    fn eq(&self, other: &Slot) -> bool {
        self.entry == other.entry && self.wider_context == other.wider_context
    }
}

/// The rows of all keys, with their indexes.
#[derive(Clone, Debug, Default)]
pub(super) struct Table {
    /// Their order depends only on the order of the changes, so simulations are deterministic.
    rows: Chunks<Row>,
    positions: Positions,
    sorted_keys: BTreeSet<Arc<str>>,
    deadlines: DeadlineIndex,
}

impl PartialEq for Table {
    fn eq(&self, other: &Table) -> bool {
        self.len() == other.len() && self.rows.iter().all(|(key, slot)| other.get(key) == Some(slot))
    }
}

impl Eq for Table {}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn rows(&self) -> &Chunks<Row> {
        &self.rows
    }

    /// Returns the position of a key's row, which is valid until a key is removed.
    pub(super) fn find(&self, key: &str) -> Option<usize> {
        self.positions.find(key, |position| *self.rows[position].0 == *key)
    }

    pub(super) fn get(&self, key: &str) -> Option<&Slot> {
        Some(&self.rows[self.find(key)?].1)
    }

    /// Returns the keys in order, starting at `first`.
    pub(super) fn keys<'a>(&'a self, first: Bound<&str>) -> btree_set::Range<'a, Arc<str>> {
        self.sorted_keys.range::<str, _>((first, Bound::Unbounded))
    }

    /// Returns the slots in key order, starting at `first`.
    pub(super) fn sorted<'a>(
        &'a self,
        first: Bound<&str>,
    ) -> impl Iterator<Item = (&'a str, &'a Slot)> + use<'a> {
        self.keys(first).map(|key| (&**key, self.get(key).expect("every sorted key has a row")))
    }

    /// Adds a key that is not in the table. Its slot must have no deadline yet.
    pub(super) fn push(&mut self, key: Arc<str>, slot: Slot) {
        self.positions.insert(&key, self.rows.len());
        self.sorted_keys.insert(key.clone());
        self.rows.push((key, slot));
    }

    /// Replaces a slot by one without a deadline, and returns the previous one.
    pub(super) fn replace(&mut self, position: usize, slot: Slot) -> Slot {
        let (key, existing) = self.rows.get_mut(position);
        self.deadlines.remove(key, existing.deadline);
        std::mem::replace(existing, slot)
    }

    pub(super) fn remove(&mut self, key: &str) -> Option<Row> {
        let position = self.find(key)?;
        let row = self.rows.swap_remove(position);
        self.positions.remove(key, position);
        self.sorted_keys.remove(key);
        self.deadlines.remove(key, row.1.deadline);
        // The last row has moved into the hole.
        if let Some((moved_key, moved)) = self.rows.get(position) {
            self.positions.remove(moved_key, self.rows.len());
            self.positions.insert(moved_key, position);
            if let Some(deadline) = moved.deadline {
                self.deadlines.insert(moved_key, position, deadline);
            }
        }
        Some(row)
    }

    pub(super) fn set_context(&mut self, position: usize, context: CausalContext) {
        self.rows.get_mut(position).1.set_context(context);
    }

    pub(super) fn set_quota_place(&mut self, position: usize, place: Option<QuotaPlace>) {
        self.rows.get_mut(position).1.quota_place = place;
    }

    /// Replaces the deadline of a key with the result of `choose`, unless that is `None`.
    pub(super) fn update_deadline(&mut self, key: &str, choose: impl FnOnce(&Slot) -> Option<Deadline>) {
        if let Some(position) = self.find(key)
            && let Some(deadline) = choose(&self.rows[position].1)
        {
            let (key, slot) = self.rows.get_mut(position);
            self.deadlines.remove(key, slot.deadline.replace(deadline));
            self.deadlines.insert(key, position, deadline);
        }
    }

    /// Returns up to `limit` keys whose armed deadlines have passed at `now`.
    pub(super) fn due(&mut self, now: Duration, limit: usize) -> Vec<Arc<str>> {
        let deadline_at = |position| self.rows.get(position)?.1.deadline;
        let positions = self.deadlines.due(now, limit, deadline_at);
        positions.into_iter().map(|position| self.rows[position].0.clone()).collect()
    }

    /// Returns the keys whose deadlines are not armed yet, in key order.
    pub(super) fn unarmed(&self) -> impl Iterator<Item = (&str, &Slot)> {
        self.deadlines.unarmed().map(|key| (key, self.get(key).expect("every deadline has a row")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::version::Version;
    use devts_store::Stamp;
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};
    use std::collections::BTreeMap;

    fn slot() -> Slot {
        let version = Version { stamp: Stamp::default(), node: 1, boot: 1 };
        Slot::new(Entry { version, value: None, saw: CausalContext::default() }, CausalContext::default())
    }

    /// Returns whether the key was in the table.
    fn insert(table: &mut Table, key: &str) -> bool {
        let position = table.find(key);
        match position {
            Some(position) => _ = table.replace(position, slot()),
            None => table.push(key.into(), slot()),
        }
        position.is_some()
    }

    proptest! {
        #![proptest_config(Config { cases: 16, rng_seed: RngSeed::Fixed(1), ..Config::default() })]

        /// There are enough keys for several blocks, so that removals move slots between blocks.
        #[test]
        fn indexes_agree_with_a_plain_map(steps in prop::collection::vec((0..8_u8, 0..400_u32, 0..100_u64), 0..3000)) {
            let mut table = Table::default();
            let mut model: BTreeMap<String, Option<Deadline>> = BTreeMap::new();
            for (action, key, seconds) in steps {
                let key = key.to_string();
                let time = Duration::from_secs(seconds);
                match action {
                    0..=2 => assert_eq!(insert(&mut table, &key), model.insert(key, None).is_some()),
                    3 => assert_eq!(table.remove(&key).is_some(), model.remove(&key).is_some()),
                    4..=6 => {
                        let source = if action == 4 { DeadlineSource::Assumed } else { DeadlineSource::Measured };
                        table.update_deadline(&key, |_| Some(Deadline::new(source, time)));
                        model.entry(key).and_modify(|deadline| *deadline = Some(Deadline::new(source, time)));
                    }
                    _ => {
                        let now = time / 10;
                        let due: BTreeSet<_> = table.due(now, usize::MAX).iter().map(|key| key.to_string()).collect();
                        assert_eq!(due, keys_with(&model, |deadline| deadline.is_armed && deadline.at() <= now));
                    }
                }
            }
            assert!(table.sorted(Bound::Unbounded).map(|(key, _)| key).eq(model.keys()));
            assert!(table.unarmed().map(|(key, _)| key).eq(&keys_with(&model, |deadline| !deadline.is_armed)));
        }
    }

    #[test]
    fn every_due_key_is_returned_although_none_is_removed() {
        let mut table = Table::default();
        for key in (0..256).map(|key| key.to_string()) {
            insert(&mut table, &key);
            table.update_deadline(&key, |_| Some(Deadline::new(DeadlineSource::Measured, Duration::ZERO)));
        }
        let returned: BTreeSet<_> = (0..4).flat_map(|_| table.due(Duration::ZERO, 64)).collect();
        assert_eq!(returned.len(), 256);
    }

    fn keys_with(
        model: &BTreeMap<String, Option<Deadline>>,
        matches: impl Fn(Deadline) -> bool,
    ) -> BTreeSet<String> {
        model
            .iter()
            .filter(|(_, deadline)| deadline.is_some_and(&matches))
            .map(|(key, _)| key.clone())
            .collect()
    }
}
