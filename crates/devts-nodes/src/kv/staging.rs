//! The part of a snapshot that readers cannot see yet, and the copy of the map to which a large one is
//! applied. [`super::transfer`] describes the phases.

use super::map::deadlines::DeadlineSource;
use super::map::rows::{BYTES_PER_STEP, KEYS_PER_STEP};
use super::map::table::Row;
use super::map::{KvMap, Write};
use super::notice::Notifier;
use devts::toolkit::SharedState;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// The progress of the snapshot that a node is applying. The sizes of the snapshot and the map bound it.
#[derive(Debug, Default)]
pub(super) struct Staging {
    /// The keys that a restore removes.
    pub(super) removals: VecDeque<Arc<str>>,
    /// The rows that change the map, in batches of at most one step. Applying a batch frees its memory.
    pub(super) batches: VecDeque<Vec<Row>>,
    /// The map that replaces the visible one when it is complete.
    pub(super) copy: Option<Box<KvMap>>,
    /// The changed keys of which watchers have yet to be notified.
    pub(super) unannounced: BTreeSet<Arc<str>>,
    /// How many values of a merge [may have been deleted](KvMap::may_have_deleted).
    pub(super) possibly_deleted: usize,
}

impl Staging {
    pub(super) fn has_changes(&self) -> bool {
        !self.removals.is_empty() || !self.batches.is_empty()
    }

    pub(super) fn fits_one_step(&self) -> bool {
        let keys = self.removals.len() + self.batches.iter().map(Vec::len).sum::<usize>();
        let lengths = self.batches.iter().flatten().map(|(_, slot)| slot.entry().len());
        keys <= KEYS_PER_STEP && lengths.sum::<usize>() <= BYTES_PER_STEP
    }

    /// Returns the map that receives the rows of the snapshot.
    pub(super) fn target<'a>(&'a mut self, visible: &'a mut SharedState<KvMap>) -> &'a mut KvMap {
        match &mut self.copy {
            Some(copy) => copy,
            None => visible,
        }
    }

    /// Repeats a write between two steps in the copy. Writes commute, so it does not matter whether the key
    /// has been copied or merged yet.
    #[cold]
    pub(super) fn mirror(&mut self, write: &Write, source: DeadlineSource, notifier: &Notifier) {
        let Write { key, entry } = write;
        let (Some(copy), Some(cluster)) = (&mut self.copy, &notifier.cluster) else { return };
        // The visible map rejects the same writes, and reports them.
        let Ok(outcome) = copy.apply_entry(key, entry.clone()) else { return };
        copy.start_countdown(key, entry.version, source, cluster);
        notifier.lost(outcome.lost);
        // Watchers see this write now, so the swap changes the key for them exactly if the write has lost.
        if copy.value(key) == entry.value.as_ref() {
            self.unannounced.remove(key.as_str());
        } else {
            self.unannounced.insert(key.as_str().into());
        }
    }
}
