//! The map with the end of the log, for the disk and for followers that lack entries, and how much of the log stays in memory.

use super::Replica;
use crate::store::raft::convert::{from_config, from_core};
use crate::store::raft::message::{Body, Packet};
use crate::store::storage::record::{DiskId, Saved};
use noraft::{LogIndex, LogPosition};

/// So many entries and bytes stay in a checkpoint for followers that lack them.
const KEPT: (usize, usize) = if cfg!(test) { (8, 1000) } else { (4096, 4 << 20) };
/// So many entries leave the memory at a time.
const STEP: usize = 8192;

impl Replica {
    /// The map for a follower whose log ends before this one begins.
    pub(crate) fn snapshot(&self) -> Option<Packet> {
        let (at, config) = self.raft.log().get_position_and_config(LogIndex::new(self.applied))?;
        let body = Body::Snapshot { at: from_core(at), voters: from_config(config), map: self.map.clone() };
        Some(Packet { store_id: self.store_id(), from: self.me, term: self.raft.current_term().get(), body })
    }

    /// Whether, as far as this leader knows, the follower's log ends before this one starts.
    pub(crate) fn needs_snapshot(&self, follower: DiskId) -> bool {
        self.matched(follower) < self.raft.log().snapshot_position().index.get()
    }

    /// Drops the first entry once it is applied, so that a follower with an empty log gets a snapshot. Replaying
    /// the whole log would not tell it the initial state of a machine.
    pub(crate) fn drop_first_entry(&mut self) {
        let log = self.raft.log();
        if log.snapshot_position().index == LogIndex::ZERO
            && self.applied > 0
            && let Some((at, config)) = log.get_position_and_config(LogIndex::new(1))
        {
            self.raft.handle_snapshot_installed(at, config.clone());
        }
    }

    /// A longer log costs more than the map, on a disk and for a follower.
    fn longest_log(&self) -> usize {
        2 * self.map.bytes() + self.map.machine.state_len()
    }

    /// Whether so many bytes were logged that a checkpoint should replace them.
    pub(crate) fn is_long(&self, limit: usize) -> bool {
        self.since_checkpoint > limit.max(self.longest_log())
    }

    /// Lets only `kept` bytes of the log stay in memory. Followers that lack earlier entries get the map.
    ///
    /// For a follower that is there up to `patience` bytes stay, or as many as would be replaced by a checkpoint: one that gets the map needs all entries of
    /// that time.
    pub(crate) fn shorten(&mut self, kept: usize, patience: usize, is_there: impl Fn(DiskId) -> bool) {
        let followers = self.raft.peers().filter(|id| is_there(id.get()));
        let had_by_all = followers.filter_map(|id| self.raft.follower_match_index(id)).min();
        let most = self.longest_log().max(kept).max(patience);
        let mut left = self.writes.bytes();
        let goes = |(index, len): &(u64, usize)| {
            left -= len;
            let is_needed = had_by_all.is_some_and(|had| had.get() < *index);
            *index <= self.applied && left >= if is_needed { most } else { kept }
        };
        let until = self.writes.lens().take(STEP).take_while(goes).map(|(index, _)| index).max();
        let log = self.raft.log();
        if let Some((at, config)) = until.and_then(|until| log.get_position_and_config(LogIndex::new(until)))
        {
            self.raft.handle_snapshot_installed(at, config.clone());
        }
        self.writes.forget(from_core(self.raft.log().snapshot_position()));
    }

    /// All that the disk has to remember. The output must have been taken.
    pub(crate) fn checkpoint(&mut self) -> Saved {
        self.since_checkpoint = 0;
        let followers = self.raft.peers().filter_map(|id| self.raft.follower_match_index(id));
        let oldest = self.oldest_kept().max(self.raft.log().snapshot_position().index.get());
        let needed = followers.map(|index| index.get()).filter(|index| *index >= oldest).min();
        self.saved(needed.unwrap_or(self.applied).min(self.applied))
    }

    /// The index before the first entry that a checkpoint can have for followers.
    fn oldest_kept(&self) -> u64 {
        let (most, mut bytes) = (KEPT.0, 0);
        let applied = self.writes.lens().rev().filter(|(index, _)| *index <= self.applied).take(most);
        let fits = |(_, len): &(u64, usize)| {
            bytes += len;
            bytes <= KEPT.1
        };
        applied.take_while(fits).last().map_or(self.applied, |(index, _)| index - 1)
    }

    /// The map, and the log after this index.
    pub(super) fn saved(&self, after: u64) -> Saved {
        let log = self.raft.log();
        let (start, voters) = log.get_position_and_config(LogIndex::new(after)).expect("it is in the log");
        Saved {
            founders: self.founders.clone(),
            term: self.raft.current_term().get(),
            vote: self.raft.voted_for().map(|id| id.get()),
            start: from_core(start),
            voters: from_config(voters),
            entries: self.entries(&log.entries().since(start).expect("it is in the log"), usize::MAX),
            applied: self.applied,
            map: self.map.clone(),
        }
    }

    /// What each follower lacks, for a leader that leaves.
    pub(crate) fn farewell(&self) -> Vec<(DiskId, Packet)> {
        let lacks = |to: noraft::NodeId| {
            let has = self.raft.follower_match_index(to)?;
            let term = self.raft.log().entries().get_term(has)?;
            let entries = self.raft.log().entries().since(LogPosition::new(term, has))?;
            Some((to.get(), self.append(entries)))
        };
        self.raft.peers().filter_map(lacks).collect()
    }
}
