//! The contents of a map apart from its indexes: frozen for a snapshot, or decoded from one and then merged
//! in steps.

use super::chunks::Chunks;
use super::table::Row;
use super::{Change, KeyState, KvMap, Outcome};
use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::Arc;

/// How many keys one turn of a long job visits, which takes a few milliseconds.
pub(crate) const KEYS_PER_STEP: usize = 4096;
/// A step also ends after values of this size, because it hashes them.
const BYTES_PER_STEP: usize = 4 << 20;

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

    fn make_sorted(&mut self) -> &mut VecDeque<Row> {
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

    /// One step of [`KvMap::retain`], which starts at the key `first`. Returns the first key of the next
    /// step.
    pub(crate) fn retain_step(
        &mut self,
        rows: &mut Rows,
        first: &str,
        mut removed: impl FnMut(Change),
    ) -> Option<Arc<str>> {
        let rows = rows.make_sorted();
        let mut keys = self.table.keys(Bound::Included(first));
        let is_missing = |key: &&Arc<str>| rows.binary_search_by_key(key, |(key, _)| key).is_err();
        let missing: Vec<_> = keys.by_ref().take(KEYS_PER_STEP).filter(is_missing).cloned().collect();
        let next = keys.next().cloned();
        for key in missing {
            if self.remove(&key).is_some_and(|entry| entry.value.is_some()) {
                removed(Change { key: key.to_string(), value: None });
            }
        }
        next
    }
}
