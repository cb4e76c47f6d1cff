//! A run of committed entries, detached from the Raft log.

use super::record::{Entry, Position};
use serde::{Deserialize, Serialize};

/// Consecutive committed entries. No leader can overwrite them, so they stay valid in every later term.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Excerpt {
    /// The position that precedes the entries.
    pub(crate) after: Position,
    pub(crate) entries: Vec<Entry>,
}

impl Excerpt {
    pub(crate) fn last_index(&self) -> u64 {
        self.after.index + self.entries.len() as u64
    }

    /// Returns whether the entry that follows `index` is in this excerpt.
    pub(crate) fn continues(&self, index: u64) -> bool {
        (self.after.index..self.last_index()).contains(&index)
    }

    /// Returns the total size of the payloads.
    pub(crate) fn bytes(&self) -> usize {
        self.entries.iter().map(payload_len).sum()
    }

    /// Returns `after`, and then the position of each entry.
    pub(crate) fn positions(&self) -> impl Iterator<Item = Position> {
        let mut entries = self.entries.iter();
        std::iter::successors(Some(self.after), move |previous| {
            let term = if let Entry::Term(term) = entries.next()? { *term } else { previous.term };
            Some(Position { term, index: previous.index + 1 })
        })
    }

    /// Drops the entries up to `position`, and returns their size. Returns `None` and drops nothing if the
    /// excerpt does not have that position.
    pub(crate) fn skip_to(&mut self, position: Position) -> Option<usize> {
        let count = self.positions().position(|at| at == position)?;
        self.after = position;
        Some(self.entries.drain(..count).map(|entry| payload_len(&entry)).sum())
    }

    /// Appends the part of `next` that continues this excerpt. If there is no such part, `next` replaces it.
    pub(crate) fn continue_with(&mut self, mut next: Excerpt) {
        match self.positions().last().and_then(|end| next.skip_to(end)) {
            Some(_) => self.entries.append(&mut next.entries),
            None => *self = next,
        }
    }

    /// Returns the first entries, up to a total of `budget` bytes but at least one entry.
    pub(crate) fn first(&self, budget: usize) -> Excerpt {
        let mut bytes = 0;
        let fitting = self.entries.iter().enumerate().take_while(|(number, entry)| {
            bytes += payload_len(entry);
            *number == 0 || bytes <= budget
        });
        Excerpt { after: self.after, entries: fitting.map(|(_, entry)| entry.clone()).collect() }
    }
}

pub(crate) fn payload_len(entry: &Entry) -> usize {
    if let Entry::Proposal(proposal) = entry { proposal.len() } else { 0 }
}
