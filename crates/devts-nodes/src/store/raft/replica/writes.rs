//! The writes of the log, which the Raft core knows by their places alone.

use crate::store::storage::map::Write;
use crate::store::storage::record::Position;
use std::collections::BTreeMap;

/// Those of entries that the log has lost stay until it begins after them.
#[derive(Debug, Default)]
pub(super) struct Writes {
    writes: BTreeMap<Position, Write>,
    bytes: usize,
}

impl Writes {
    /// The length of all.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The write of an entry of the log.
    pub(super) fn get(&self, at: Position) -> &Write {
        &self.writes[&at]
    }

    /// The index and the length of each, the oldest first.
    pub(super) fn lens(&self) -> impl DoubleEndedIterator<Item = (u64, usize)> {
        self.writes.iter().map(|(at, write)| (at.index, write.len()))
    }

    pub(super) fn insert(&mut self, at: Position, write: Write) {
        self.bytes += write.len();
        self.bytes -= self.writes.insert(at, write).map_or(0, |same| same.len());
    }

    /// The log begins after this position. Entries of earlier terms, and others at earlier indexes, can never be in it.
    pub(super) fn forget(&mut self, start: Position) {
        let is_before = |at: &Position| at.term < start.term || at.index <= start.index;
        while let Some(first) = self.writes.first_entry().filter(|first| is_before(first.key())) {
            self.bytes -= first.remove().len();
        }
    }
}
