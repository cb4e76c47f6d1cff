//! Applies committed entries to the map, in log order.

use super::Replica;
use crate::storage::blob::Blob;
use crate::storage::encoded::BaseState;
use crate::storage::map::{Map, Namespace, Write, WriteOutcome};
use crate::storage::proposal::{Command, Proposal};
use crate::storage::record::{Entry, Position, RecoveredState};
use bytes::Bytes;
use noraft::{LogEntry, LogIndex};
use std::collections::BTreeMap;

/// The number of past digests that are kept for comparison with lagging nodes.
const DIGESTS: usize = 1024;

/// An entry that was applied.
#[derive(Debug)]
pub(crate) struct Applied {
    pub(crate) position: Position,
    /// The size of the entry's proposal, or 0 if it has none.
    pub(crate) len: usize,
    pub(crate) effect: Effect,
}

/// What applying an entry has done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The entry starts a term, changes the configuration, or is a void command.
    None,
    Write(Write, WriteOutcome),
    /// The command with this payload was stored, and the running state machine has to apply it.
    Command(Bytes),
}

impl Replica {
    /// Returns the most recent digest of the map at or before index `until`, as `(index, digest)`.
    pub(crate) fn digest(&self, until: u64) -> Option<(u64, u64)> {
        let now = (self.applied, self.map.digest());
        std::iter::once(&now).chain(&self.digests).find(|(index, _)| *index <= until).copied()
    }

    /// Installs a compacted state of the state machine. Returns the old data, so that the caller can free it
    /// on another thread.
    pub(crate) fn replace_base(&mut self, base: BaseState) -> impl Send + use<> {
        self.map.machine.replace_base(base)
    }

    /// Swaps chunks of the state machine's commands with their copies in a file.
    pub(crate) fn swap_chunks(&mut self, copies: &mut BTreeMap<u64, Blob>) {
        self.map.machine.swap_chunks(copies);
    }

    /// Applies the next entry, unless all entries up to `commit` are applied.
    pub(crate) fn apply_next(&mut self, commit: u64) -> Option<Applied> {
        if self.applied >= commit {
            return None;
        }
        let (position, proposal) = self.entry(self.applied + 1);
        let len = proposal.as_ref().map_or(0, Proposal::len);
        let effect = proposal.map_or(Effect::None, |proposal| apply(&mut self.map, proposal, position));
        self.applied = position.index;
        self.unretained = self.unretained.saturating_add(len);
        self.digests.truncate(DIGESTS - 1);
        self.digests.push_front((position.index, self.map.digest()));
        Some(Applied { position, len, effect })
    }

    /// Returns the map as it would be if the whole log were committed.
    ///
    /// A follower learns late that an entry is committed, so its last entries may well have been acknowledged
    /// to their callers.
    pub(crate) fn map_with_whole_log(&self) -> Map {
        let mut map = self.map.clone();
        for index in self.applied + 1..=self.last().index {
            if let (position, Some(proposal)) = self.entry(index) {
                apply(&mut map, proposal, position);
            }
        }
        map
    }

    /// Returns whether the map or the log has any user entry or command.
    pub(crate) fn has_user_data(&self) -> bool {
        let mut unapplied = (self.applied + 1..=self.last().index).filter_map(|index| self.entry(index).1);
        self.map.bytes_of(Namespace::Users) > 0
            || self.map.machine.last() > 0
            || unapplied.any(|proposal| match proposal {
                Proposal::Write(write) => Namespace::of(&write.key) == Namespace::Users,
                Proposal::Command(_) => true,
            })
    }

    /// Returns the position of an entry that has not been applied yet, and its proposal if it has one.
    fn entry(&self, index: u64) -> (Position, Option<Proposal>) {
        let position = self.position_at(index);
        let has_proposal =
            self.raft.log().entries().get_entry(LogIndex::new(index)) == Some(LogEntry::Command);
        (position, has_proposal.then(|| self.proposals.get(position).clone()))
    }
}

/// Applies the entries up to `index` to the map of a journal that has just been read, as if it had a
/// checkpoint there. `applied` is an entry from that index on which this disk has applied before.
///
/// Returns `false` and changes nothing if the log has lost that entry.
pub(crate) fn apply_stored(stored: &mut RecoveredState, index: u64, applied: Position) -> bool {
    let saved = &mut stored.saved;
    let mut term = saved.start.term;
    let entries = saved.entries.iter().zip(saved.start.index + 1..).map(move |(entry, index)| {
        if let Entry::Term(next) = entry {
            term = *next;
        }
        (entry, Position { term, index })
    });
    if applied.index > saved.start.index && !entries.clone().any(|(_, position)| position == applied) {
        return false;
    }
    for (entry, position) in entries.filter(|(_, at)| (saved.applied + 1..=index).contains(&at.index)) {
        if let Entry::Proposal(proposal) = entry {
            apply(&mut saved.map, proposal.clone(), position);
        }
    }
    saved.applied = saved.applied.max(index);
    stored.committed = stored.committed.max(index);
    true
}

fn apply(map: &mut Map, proposal: Proposal, position: Position) -> Effect {
    match proposal {
        Proposal::Write(write) => {
            let outcome = map.apply(&write, position.index);
            Effect::Write(*write, outcome)
        }
        Proposal::Command(Command { term, .. }) if term != position.term => Effect::None,
        Proposal::Command(Command { payload, .. }) => {
            map.machine.push(position.index, &payload);
            Effect::Command(payload)
        }
    }
}
