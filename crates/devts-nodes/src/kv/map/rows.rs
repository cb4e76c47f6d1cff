//! The contents of a map apart from its indexes: frozen for a snapshot, or decoded from one and then merged
//! in steps.

use super::chunks::Chunks;
use super::table::Row;
use super::{KeyState, KvMap, Outcome};
use devts_store::Stamp;
use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::Arc;

/// How many keys one turn of a long job visits, which takes a few milliseconds.
pub(crate) const KEYS_PER_STEP: usize = 4096;
/// A step also ends after values of this size, because it hashes them.
pub(crate) const BYTES_PER_STEP: usize = 4 << 20;

/// The rows of a snapshot.
#[derive(Debug)]
pub(crate) enum Rows {
    /// They share their memory with a map, in its order.
    Frozen(Chunks<Row>),
    /// They are sorted by key.
    Sorted(VecDeque<Row>),
}

impl Rows {
    pub(crate) fn new(mut rows: Vec<Row>) -> Rows {
        if !rows.is_sorted_by_key(|(key, _)| key.as_bytes()) {
            rows.sort_by(|(left, _), (right, _)| left.cmp(right));
        }
        Rows::Sorted(rows.into())
    }

    /// Returns the rows in key order.
    pub(crate) fn sorted(&self) -> Vec<&Row> {
        match self {
            Rows::Frozen(chunks) => {
                let mut rows: Vec<&Row> = chunks.iter().collect();
                rows.sort_by_key(|row: &&Row| -> &str { &row.0 });
                rows
            }
            Rows::Sorted(rows) => rows.iter().collect(),
        }
    }

    pub(crate) fn make_sorted(&mut self) -> &mut VecDeque<Row> {
        if let Rows::Frozen(_) = self {
            *self = Rows::Sorted(self.sorted().into_iter().cloned().collect());
        }
        let Rows::Sorted(rows) = self else { unreachable!("the rows have just been sorted") };
        rows
    }

    /// Removes the first rows, as many as one step merges. Returns them, and whether any are left.
    pub(crate) fn take_step(&mut self) -> (Vec<Row>, bool) {
        let rows = self.make_sorted();
        let mut step = Vec::new();
        let mut bytes = 0;
        while step.len() < KEYS_PER_STEP
            && bytes < BYTES_PER_STEP
            && let Some((key, slot)) = rows.pop_front()
        {
            bytes += slot.entry().len();
            step.push((key, slot));
        }
        if rows.is_empty() {
            rows.shrink_to_fit(); // a copy of the map may need the memory next
        }
        (step, !rows.is_empty())
    }
}

impl KvMap {
    /// Returns the rows as they are now, without copying them.
    pub(crate) fn freeze(&self) -> Rows {
        Rows::Frozen(self.table.rows().clone())
    }

    /// Merges one row of another map, whose key and value must not be too long. Its deadline is ignored.
    pub(crate) fn merge_row(&mut self, (key, slot): Row) -> Outcome {
        self.merge_key(key, KeyState { context: slot.context(), entry: slot.into_entry() })
    }

    /// Returns whether merging a row would add its key, or could replace the key's entry.
    pub(crate) fn is_changed_by(&self, (key, slot): &Row) -> bool {
        let new = slot.entry();
        self.entry(key).is_none_or(|current| {
            new.version > current.version || (new.version == current.version && new.value != current.value)
        })
    }

    /// Returns whether a row is the value of an unknown key, and older than a discarded tombstone.
    pub(crate) fn may_have_deleted(&self, (key, slot): &Row) -> bool {
        let is_old = self.newest_evicted >= Some(Stamp::at(slot.entry().ttl_start()));
        is_old && slot.entry().value.is_some() && self.entry(key).is_none()
    }

    /// Visits the keys of one step, starting at `first`. Returns those that are not in `rows`, and the first
    /// key of the next step.
    pub(crate) fn missing_from(&self, rows: &mut Rows, first: &str) -> (Vec<Arc<str>>, Option<Arc<str>>) {
        let rows = rows.make_sorted();
        let mut keys = self.table.keys(Bound::Included(first));
        let is_missing = |key: &&Arc<str>| rows.binary_search_by_key(key, |(key, _)| key).is_err();
        let missing = keys.by_ref().take(KEYS_PER_STEP).filter(is_missing).cloned().collect();
        (missing, keys.next().cloned())
    }
}
