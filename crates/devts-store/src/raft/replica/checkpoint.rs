//! Log compaction: checkpoints for the disk, snapshots for followers, and trimming of the in-memory log.

use super::Replica;
use crate::raft::convert::{from_config, from_core};
use crate::raft::message::{Body, Packet};
use crate::storage::excerpt::Excerpt;
use crate::storage::record::{DiskId, DurableState};
use noraft::{LogIndex, LogPosition};

/// The maximum number and size of the applied entries that a checkpoint keeps for lagging followers.
const KEPT: (usize, usize) = if cfg!(test) { (8, 1000) } else { (4096, 4 << 20) };
/// The maximum number of entries that are trimmed from memory in one call.
const STEP: usize = 8192;

impl Replica {
    /// Builds a snapshot message for a follower that needs entries which have been trimmed.
    pub(crate) fn snapshot(&self) -> Option<Packet> {
        let (at, config) = self.raft.log().get_position_and_config(LogIndex::new(self.applied))?;
        let body =
            Body::InstallSnapshot { at: from_core(at), voters: from_config(config), map: self.map.clone() };
        Some(Packet { store_id: self.store_id(), from: self.me, term: self.raft.current_term().get(), body })
    }

    /// Returns the index after which the in-memory log starts.
    pub(crate) fn log_start(&self) -> u64 {
        self.raft.log().snapshot_position().index.get()
    }

    /// Returns the size of the records that the journal has after its last checkpoint.
    pub(crate) fn bytes_since_checkpoint(&self) -> usize {
        self.since_checkpoint
    }

    pub(crate) fn bytes_in_memory(&self) -> usize {
        self.proposals.bytes()
    }

    /// Returns the size of the entries that this replica has yet to apply.
    pub(crate) fn unapplied_bytes(&self) -> usize {
        self.proposals.lens().rev().take_while(|(index, _)| *index > self.applied).map(|(_, len)| len).sum()
    }

    /// Returns whether a follower's match index is before the start of this leader's in-memory log.
    pub(crate) fn is_far_behind(&self, follower: DiskId) -> bool {
        self.matched(follower) < self.log_start()
    }

    /// Returns the lowest index after which a connected or lagging follower needs the log.
    ///
    /// A follower that is receiving a snapshot still reports its old log. It thereby holds the entries that
    /// are written in the meantime, without which it would need another snapshot.
    pub(crate) fn needed_after(&self, is_connected: impl Fn(DiskId) -> bool) -> Option<u64> {
        let needed = |id: noraft::NodeId| match self.lagging.get(&id.get()) {
            Some(follower) => Some(follower.last.index),
            None => self.raft.follower_match_index(id).filter(|_| is_connected(id.get())).map(LogIndex::get),
        };
        self.raft.peers().filter_map(needed).min()
    }

    /// Returns the index up to which every disk of the configuration has the applied entries, if this replica
    /// is the leader.
    pub(crate) fn replicated_everywhere(&self) -> Option<u64> {
        let matched = self.raft.peers().map(|peer| self.matched(peer.get()));
        self.is_leader().then(|| matched.fold(self.applied, u64::min))
    }

    pub(crate) fn unretained_bytes(&self) -> usize {
        self.unretained
    }

    /// Counts only the applied entries after `index` as missing from the retained log.
    pub(crate) fn recount_unretained(&mut self, index: u64) {
        let applied = self.proposals.lens().rev().skip_while(|(at, _)| *at > self.applied);
        self.unretained = applied.take_while(|(at, _)| *at > index).map(|(_, len)| len).sum();
    }

    /// Returns the applied entries that continue a retained log, once about `min_bytes` have accumulated.
    pub(crate) fn take_unretained(
        &mut self,
        after: u64,
        min_bytes: usize,
        max_bytes: usize,
    ) -> Option<Excerpt> {
        if self.unretained < min_bytes {
            return None;
        }
        let excerpt = self.applied_after(after, max_bytes)?;
        if excerpt.last_index() == self.applied {
            self.unretained = 0;
        }
        Some(excerpt)
    }

    /// Drops the first entry once it is applied, so that a follower with an empty log gets a snapshot.
    /// Replaying the whole log would not tell it the initial state of a machine.
    pub(crate) fn drop_first_entry(&mut self) {
        let log = self.raft.log();
        if log.snapshot_position().index == LogIndex::ZERO
            && self.applied > 0
            && let Some((at, config)) = log.get_position_and_config(LogIndex::new(1))
        {
            self.raft.handle_snapshot_installed(at, config.clone());
        }
    }

    /// Returns the log size beyond which writing or sending the whole map is cheaper than the log.
    fn max_log_bytes(&self) -> usize {
        2 * self.map.bytes() + self.map.machine.state_len()
    }

    /// Returns whether the journal has grown enough to be replaced by a checkpoint.
    pub(crate) fn needs_checkpoint(&self, limit: usize) -> bool {
        self.since_checkpoint > limit.max(self.max_log_bytes())
    }

    /// Trims applied entries from the in-memory log, down to about `kept` bytes.
    ///
    /// The entries after `needed_after` are kept for longer: up to `grace_bytes` bytes, or the size that
    /// triggers a checkpoint.
    pub(crate) fn trim_log(&mut self, kept: usize, grace_bytes: usize, needed_after: Option<u64>) {
        let most = self.max_log_bytes().max(kept).max(grace_bytes);
        let mut remaining = self.proposals.bytes();
        let can_trim = |(index, len): &(u64, usize)| {
            remaining -= len;
            let is_needed = needed_after.is_some_and(|after| after < *index);
            *index <= self.applied && remaining >= if is_needed { most } else { kept }
        };
        let until = self.proposals.lens().take(STEP).take_while(can_trim).map(|(index, _)| index).max();
        let log = self.raft.log();
        if let Some((at, config)) = until.and_then(|until| log.get_position_and_config(LogIndex::new(until)))
        {
            self.raft.handle_snapshot_installed(at, config.clone());
        }
        self.proposals.forget(from_core(self.raft.log().snapshot_position()));
    }

    /// Returns the full durable state, for a checkpoint. Its write must have begun, so that no pending
    /// record predates it.
    ///
    /// If a retained log ends at the index `retained`, the checkpoint continues it, so that a restart leaves
    /// no gap between the two.
    pub(crate) fn checkpoint(&mut self, retained: Option<u64>) -> DurableState {
        self.since_checkpoint = 0;
        if let Some(retained) = retained {
            return self.saved(retained.clamp(self.log_start(), self.applied));
        }
        let followers = self.raft.peers().filter_map(|id| self.raft.follower_match_index(id));
        let oldest = self.oldest_kept().max(self.log_start());
        let needed = followers.map(|index| index.get()).filter(|index| *index >= oldest).min();
        self.saved(needed.unwrap_or(self.applied).min(self.applied))
    }

    /// Like [`checkpoint`](Replica::checkpoint), for a node that stops. It does not know what its peers will
    /// be missing when it returns, so it keeps all entries that it has in memory.
    pub(crate) fn last_checkpoint(&self) -> DurableState {
        self.saved(self.log_start())
    }

    /// Returns the lowest index after which a checkpoint may start its log, given the limits in [`KEPT`].
    fn oldest_kept(&self) -> u64 {
        let most = KEPT.0;
        let mut bytes = 0;
        let applied = self.proposals.lens().rev().filter(|(index, _)| *index <= self.applied).take(most);
        let fits = |(_, len): &(u64, usize)| {
            bytes += len;
            bytes <= KEPT.1
        };
        applied.take_while(fits).last().map_or(self.applied, |(index, _)| index - 1)
    }

    /// Returns the durable state with the log entries after index `after`.
    pub(super) fn saved(&self, after: u64) -> DurableState {
        let log = self.raft.log();
        let (start, voters) =
            log.get_position_and_config(LogIndex::new(after)).expect("the index is within the log");
        DurableState {
            founders: self.founders.clone(),
            term: self.raft.current_term().get(),
            vote: self.raft.voted_for().map(|id| id.get()),
            start: from_core(start),
            voters: from_config(voters),
            entries: self
                .entries(&log.entries().since(start).expect("the index is within the log"), usize::MAX),
            applied: self.applied,
            map: self.map.clone(),
        }
    }

    /// Returns an append for each follower with the entries that it is missing. The leader sends these when
    /// it shuts down.
    pub(crate) fn final_appends(&self) -> Vec<(DiskId, Packet)> {
        let missing_entries = |to: noraft::NodeId| {
            let matched = self.raft.follower_match_index(to)?;
            let term = self.raft.log().entries().get_term(matched)?;
            let entries = self.raft.log().entries().since(LogPosition::new(term, matched))?;
            Some((to.get(), self.append(entries)))
        };
        self.raft.peers().filter_map(missing_entries).collect()
    }
}
