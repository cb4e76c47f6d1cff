//! The payloads of the log entries. The `noraft` core only tracks their positions.

use crate::storage::proposal::Proposal;
use crate::storage::record::Position;
use std::collections::VecDeque;

/// The payloads by position. Those of truncated entries stay until the start of the log has moved past them.
#[derive(Debug, Default)]
pub(super) struct PendingProposals {
    /// Ordered by position. Nearly all are added at the end and have consecutive indexes.
    proposals: VecDeque<(Position, Proposal)>,
    bytes: usize,
}

impl PendingProposals {
    /// Returns the total size of all payloads.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the payload of an entry, which must be in the log.
    pub(super) fn get(&self, at: Position) -> &Proposal {
        &self.proposals[self.find(at).expect("every command in the log has a payload")].1
    }

    /// Returns the index and the size of each payload, oldest first.
    pub(super) fn lens(&self) -> impl DoubleEndedIterator<Item = (u64, usize)> {
        self.proposals.iter().map(|(at, proposal)| (at.index, proposal.len()))
    }

    pub(super) fn insert(&mut self, at: Position, proposal: Proposal) {
        self.bytes += proposal.len();
        match self.find(at) {
            Ok(slot) => self.bytes -= std::mem::replace(&mut self.proposals[slot].1, proposal).len(),
            Err(slot) => self.proposals.insert(slot, (at, proposal)),
        }
    }

    /// Returns the slot of a position, or else the slot at which it would be inserted.
    fn find(&self, at: Position) -> Result<usize, usize> {
        let len = self.proposals.len();
        let Some((last, _)) = self.proposals.back().filter(|(last, _)| at <= *last) else { return Err(len) };
        let distance = last.index.checked_sub(at.index).and_then(|distance| usize::try_from(distance).ok());
        match distance.and_then(|distance| (len - 1).checked_sub(distance)) {
            Some(slot) if self.proposals[slot].0 == at => Ok(slot),
            _ => self.proposals.binary_search_by_key(&at, |(position, _)| *position),
        }
    }

    /// Drops the payloads that cannot be in a log that starts after `start`: those of earlier terms, and
    /// those at or before its index.
    pub(super) fn forget(&mut self, start: Position) {
        let is_before = |at: &Position| at.term < start.term || at.index <= start.index;
        let count = self.proposals.iter().take_while(|(at, _)| is_before(at)).count();
        self.bytes -= self.proposals.drain(..count).map(|(_, proposal)| proposal.len()).sum::<usize>();
        if self.proposals.len() < self.proposals.capacity() / 4 {
            self.proposals.shrink_to(2 * self.proposals.len());
        }
    }
}
