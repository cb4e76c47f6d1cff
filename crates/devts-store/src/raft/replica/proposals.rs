//! The payloads of the log entries. The `noraft` core only tracks their positions.

use crate::storage::proposal::Proposal;
use crate::storage::record::Position;
use std::collections::BTreeMap;

/// The payloads by position. Those of truncated entries stay until the start of the log has moved past them.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    proposals: BTreeMap<Position, Proposal>,
    bytes: usize,
}

impl Proposals {
    /// Returns the total size of all payloads.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the payload of an entry, which must be in the log.
    pub(super) fn get(&self, at: Position) -> &Proposal {
        &self.proposals[&at]
    }

    /// Returns the index and the size of each payload, oldest first.
    pub(super) fn lens(&self) -> impl DoubleEndedIterator<Item = (u64, usize)> {
        self.proposals.iter().map(|(at, proposal)| (at.index, proposal.len()))
    }

    pub(super) fn insert(&mut self, at: Position, proposal: Proposal) {
        self.bytes += proposal.len();
        self.bytes -= self.proposals.insert(at, proposal).map_or(0, |same| same.len());
    }

    /// Drops the payloads that cannot be in a log that starts after `start`: those of earlier terms, and
    /// those at or before its index.
    pub(super) fn forget(&mut self, start: Position) {
        let is_before = |at: &Position| at.term < start.term || at.index <= start.index;
        while let Some(first) = self.proposals.first_entry().filter(|first| is_before(first.key())) {
            self.bytes -= first.remove().len();
        }
    }
}
