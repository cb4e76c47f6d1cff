//! Applies committed entries to the map, in log order.

use super::Replica;
use crate::store::storage::encoded::Base;
use crate::store::storage::map::{Map, Only, Outcome, Part, Write};
use crate::store::storage::record::Position;
use noraft::{LogEntry, LogIndex};

/// The number of past digests that are kept for comparison with lagging nodes.
const DIGESTS: usize = 1024;

/// An entry that was applied.
#[derive(Debug)]
pub(crate) struct Applied {
    pub(crate) position: Position,
    /// The write and its outcome. `None` for an entry that is not a write.
    pub(crate) write: Option<(Write, Outcome)>,
}

impl Replica {
    /// Returns the most recent digest of the map at or before index `until`, as `(index, digest)`.
    pub(crate) fn digest(&self, until: u64) -> Option<(u64, u64)> {
        let now = (self.applied, self.map.digest());
        std::iter::once(&now).chain(&self.digests).find(|(index, _)| *index <= until).copied()
    }

    /// Installs a compacted state of the state machine. Returns the old data, so that the caller can free it
    /// on another thread.
    pub(crate) fn replace_base(&mut self, base: Base) -> impl Send + use<> {
        self.map.machine.replace_base(base)
    }

    /// Applies the next entry, unless all entries up to `commit` are applied.
    pub(crate) fn apply_next(&mut self, commit: u64) -> Option<Applied> {
        if self.applied >= commit {
            return None;
        }
        let (position, write) = self.entry(self.applied + 1);
        let write = write.map(|write| {
            let outcome = apply(&mut self.map, &write, position);
            (write, outcome)
        });
        self.applied = position.index;
        self.digests.truncate(DIGESTS - 1);
        self.digests.push_front((position.index, self.map.digest()));
        Some(Applied { position, write })
    }

    /// Returns the map as it would be if the whole log were committed.
    ///
    /// A follower learns late that an entry is committed, so its last entries may well have been acknowledged
    /// to their callers.
    pub(crate) fn map_with_whole_log(&self) -> Map {
        let mut map = self.map.clone();
        for index in self.applied + 1..=self.last().index {
            if let (position, Some(write)) = self.entry(index) {
                apply(&mut map, &write, position);
            }
        }
        map
    }

    /// Returns whether the map or the log has any user entry or command.
    pub(crate) fn has_user_data(&self) -> bool {
        let mut unapplied = (self.applied + 1..=self.last().index).filter_map(|index| self.entry(index).1);
        self.map.bytes_of(Part::Users) > 0
            || self.map.machine.last() > 0
            || unapplied.any(|write| Part::of(&write.key) != Part::Leases)
    }

    /// Returns the position of an entry that has not been applied yet, and its write if it has one.
    fn entry(&self, index: u64) -> (Position, Option<Write>) {
        let entries = self.raft.log().entries();
        let term = entries.get_term(LogIndex::new(index)).expect("unapplied entries are in the log").get();
        let position = Position { term, index };
        let is_write = entries.get_entry(LogIndex::new(index)) == Some(LogEntry::Command);
        (position, is_write.then(|| self.writes.get(position).clone()))
    }
}

fn apply(map: &mut Map, write: &Write, position: Position) -> Outcome {
    match Part::of(&write.key) {
        // A command that was appended in another term than it was sent for is void. Its sender relies on
        // this: once it has applied an entry of a later term, it may resend the command.
        Part::Machine if write.value.is_some() && write.only != Only::Version(position.term) => {
            Outcome::Changed(None)
        }
        Part::Machine => {
            write.value.iter().for_each(|command| map.machine.push(position.index, command));
            Outcome::Done(position.index)
        }
        _ => map.apply(write, position.index),
    }
}
