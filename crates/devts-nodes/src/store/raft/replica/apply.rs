//! Applies committed entries to the map, in log order.

use super::Replica;
use crate::store::storage::encoded::Base;
use crate::store::storage::map::{Only, Outcome, Part, Write};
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
        let index = LogIndex::new(self.applied + 1);
        let entries = self.raft.log().entries();
        let term = entries.get_term(index).expect("committed entries are in the log").get();
        let position = Position { term, index: index.get() };
        let write = (entries.get_entry(index) == Some(LogEntry::Command)).then(|| {
            let write = self.writes.get(position).clone();
            let outcome = match Part::of(&write.key) {
                // A command that was appended in another term than it was sent for is void. Its sender relies
                // on this: once it has applied an entry of a later term, it may resend the command.
                Part::Machine if write.value.is_some() && write.only != Only::Version(position.term) => {
                    Outcome::Changed(None)
                }
                Part::Machine => {
                    write.value.iter().for_each(|command| self.map.machine.push(position.index, command));
                    Outcome::Done(position.index)
                }
                _ => self.map.apply(&write, position.index),
            };
            (write, outcome)
        });
        self.applied = position.index;
        self.digests.truncate(DIGESTS - 1);
        self.digests.push_front((position.index, self.map.digest()));
        Some(Applied { position, write })
    }
}
