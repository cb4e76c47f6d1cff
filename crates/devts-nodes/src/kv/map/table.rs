//! The layout of a map in memory.
//!
//! Everything about a key is in one slot of a dense vector, so a read or an overwrite costs one hash lookup
//! regardless of the size of the map. A B-tree of the keys serves scans, and changes only when a key is added
//! or removed.

use super::deadlines::{Deadline, DeadlineIndex};
use crate::kv::context::CausalContext;
use crate::kv::entry::Entry;
use indexmap::IndexMap;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

/// The state of one key.
#[derive(Clone, Debug)]
pub(super) struct Slot {
    entry: Entry,
    /// The causal context of the key, if it differs from that of `entry`. That happens only after concurrent
    /// writes.
    wider_context: Option<Box<CausalContext>>,
    /// When `entry` expires on this node. A new entry gets a new slot, so a deadline never outlives its
    /// entry.
    deadline: Option<Deadline>,
}

impl Slot {
    pub(super) fn new(entry: Entry, context: CausalContext) -> Slot {
        let mut slot = Slot { entry, wider_context: None, deadline: None };
        slot.set_context(context);
        slot
    }

    /// Returns the winning write.
    pub(super) fn entry(&self) -> &Entry {
        &self.entry
    }

    pub(super) fn into_entry(self) -> Entry {
        self.entry
    }

    /// Returns the causal context of the key: every write that arrived here, and every write that their
    /// writers had seen.
    pub(super) fn context(&self) -> CausalContext {
        self.wider_context.as_deref().cloned().unwrap_or_else(|| self.entry.context())
    }

    fn set_context(&mut self, context: CausalContext) {
        self.wider_context = (context != self.entry.context()).then(|| Box::new(context));
    }

    pub(super) fn deadline(&self) -> Option<Deadline> {
        self.deadline
    }
}

/// Ignores the deadline, which is local to a node.
impl PartialEq for Slot {
    fn eq(&self, other: &Slot) -> bool {
        self.entry == other.entry && self.wider_context == other.wider_context
    }
}

/// The slots of all keys, with their indexes.
#[derive(Clone, Debug, Default)]
pub(super) struct Table {
    /// The hasher is seeded randomly, because keys can come from a service's clients. Simulations are still
    /// deterministic, because the order of an `IndexMap` does not depend on the hashes.
    slots: IndexMap<Arc<str>, Slot>,
    sorted_keys: BTreeSet<Arc<str>>,
    deadlines: DeadlineIndex,
}

impl PartialEq for Table {
    fn eq(&self, other: &Table) -> bool {
        self.slots == other.slots
    }
}

impl Eq for Table {}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn get(&self, key: &str) -> Option<&Slot> {
        self.slots.get(key)
    }

    /// Returns the slots in key order, starting at `first`.
    pub(super) fn sorted<'a>(
        &'a self,
        first: Bound<&str>,
    ) -> impl Iterator<Item = (&'a str, &'a Slot)> + use<'a> {
        self.sorted_keys.range::<str, _>((first, Bound::Unbounded)).map(|key| (&**key, &self.slots[&**key]))
    }

    /// Returns the slots in an arbitrary but deterministic order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &Slot)> {
        self.slots.iter()
    }

    /// Sets the slot of a key, and returns the previous one.
    pub(super) fn insert(&mut self, key: &str, slot: Slot) -> Option<Slot> {
        if let Some(existing) = self.slots.get_mut(key) {
            self.deadlines.remove(key, existing.deadline);
            return Some(std::mem::replace(existing, slot));
        }
        let key = Arc::<str>::from(key);
        self.sorted_keys.insert(key.clone());
        self.slots.insert(key, slot)
    }

    pub(super) fn remove(&mut self, key: &str) -> Option<Slot> {
        let (position, _, slot) = self.slots.swap_remove_full(key)?;
        self.sorted_keys.remove(key);
        self.deadlines.remove(key, slot.deadline);
        // The last slot has moved into the hole.
        if let Some((moved_key, Slot { deadline: Some(deadline), .. })) = self.slots.get_index(position) {
            self.deadlines.insert(moved_key, position, *deadline);
        }
        if self.slots.len() < self.slots.capacity() / 8 {
            self.slots.shrink_to(2 * self.slots.len());
        }
        Some(slot)
    }

    pub(super) fn set_context(&mut self, key: &str, context: CausalContext) {
        if let Some(slot) = self.slots.get_mut(key) {
            slot.set_context(context);
        }
    }

    /// Replaces the deadline of a key with the result of `choose`, unless that is `None`.
    pub(super) fn update_deadline(&mut self, key: &str, choose: impl FnOnce(&Slot) -> Option<Deadline>) {
        if let Some((position, key, slot)) = self.slots.get_full_mut(key)
            && let Some(deadline) = choose(slot)
        {
            self.deadlines.remove(key, slot.deadline.replace(deadline));
            self.deadlines.insert(key, position, deadline);
        }
    }

    /// Returns up to `limit` keys whose armed deadlines have passed at `now`.
    pub(super) fn due(&mut self, now: Duration, limit: usize) -> Vec<Arc<str>> {
        let deadline_at = |position| self.slots.get_index(position)?.1.deadline;
        let positions = self.deadlines.due(now, limit, deadline_at);
        positions.into_iter().filter_map(|position| Some(self.slots.get_index(position)?.0.clone())).collect()
    }

    /// Returns the keys whose deadlines are not armed yet, in key order.
    pub(super) fn unarmed(&self) -> impl Iterator<Item = (&str, &Slot)> {
        self.deadlines.unarmed().map(|key| (key, &self.slots[key]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Stamp;
    use crate::kv::map::deadlines::DeadlineSource;
    use crate::kv::version::Version;
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};
    use std::collections::BTreeMap;

    fn slot() -> Slot {
        let version = Version { stamp: Stamp::default(), node: 1, boot: 1 };
        Slot::new(Entry { version, value: None, saw: CausalContext::default() }, CausalContext::default())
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
                    0..=2 => assert_eq!(table.insert(&key, slot()).is_some(), model.insert(key, None).is_some()),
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
            table.insert(&key, slot());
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
