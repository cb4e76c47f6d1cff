//! Copies a map in steps, between which it can change. Cloning its indexes at once would stall the node.

use super::KvMap;
use super::rows::{BYTES_PER_STEP, KEYS_PER_STEP};
use std::ops::Bound;
use std::sync::Arc;

impl KvMap {
    /// Returns an empty map with the same limits and policies.
    pub(crate) fn empty_copy(&self) -> KvMap {
        KvMap { policies: self.policies.empty_copy(), ..KvMap::new(self.limits.clone()) }
    }

    /// Copies the entries and deadlines of one step, starting at the key `first`. Returns the first key of
    /// the next step.
    pub(crate) fn copy_step(&mut self, original: &KvMap, first: &str) -> Option<Arc<str>> {
        let mut bytes = 0;
        for (copied, key) in original.table.keys(Bound::Included(first)).enumerate() {
            if copied == KEYS_PER_STEP || bytes >= BYTES_PER_STEP {
                return Some(key.clone());
            }
            let slot = original.table.get(key).expect("every sorted key has a row");
            bytes += slot.entry().len();
            self.merge_row((key.clone(), slot.clone()));
            if let Some(deadline) = slot.deadline() {
                self.offer_deadline(key, slot.entry().version, deadline);
            }
        }
        None
    }

    /// Replaces this map with its copy, and returns the original.
    pub(crate) fn replace_with(&mut self, mut copy: KvMap) -> KvMap {
        copy.newest_evicted = copy.newest_evicted.max(self.newest_evicted);
        copy.newest_released = self.newest_released;
        copy.tombstones.discarded.add(self.tombstones.discarded);
        std::mem::replace(self, copy)
    }
}
