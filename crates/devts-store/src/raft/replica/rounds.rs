//! Heartbeat rounds, with which a leader confirms that its followers still respond to it.

use super::{Replica, Round};
use crate::storage::record::DiskId;
use std::collections::BTreeSet;

impl Replica {
    /// Starts a heartbeat round for a ReadIndex read, and returns the round and the read index.
    ///
    /// The read index is valid once a quorum has [confirmed](Replica::confirmed_round) the round. The replica
    /// must be [ready](Replica::is_ready).
    pub(crate) fn begin_round(&mut self) -> (u64, u64) {
        self.raft.heartbeat();
        self.round += 1;
        (self.round, self.durable_commit())
    }

    /// Returns the highest round that a quorum has echoed in this term.
    ///
    /// No later leader can have been elected before that round started: its election quorum would overlap
    /// with this one, and the common voter would have rejected our term.
    pub(crate) fn confirmed_round(&self) -> u64 {
        let term = self.raft.current_term().get();
        let round = |id: &noraft::NodeId| match self.confirmed.get(&id.get()) {
            _ if id.get() == self.me => u64::MAX,
            Some(round) if round.term == term => round.number,
            _ => 0,
        };
        // The lower median is the highest round that a majority has reached. An empty set, as outside of
        // joint consensus, imposes no bound.
        let majority = |set: &BTreeSet<noraft::NodeId>| {
            let mut rounds: Vec<u64> = set.iter().map(round).collect();
            rounds.sort_unstable();
            rounds.get(set.len().saturating_sub(1) / 2).copied().unwrap_or(u64::MAX)
        };
        let config = self.raft.config();
        majority(&config.voters).min(majority(&config.new_voters)).min(self.round)
    }

    /// Returns whether a follower has echoed `round` or a later one in this term.
    pub(in crate::raft) fn has_echoed(&self, disk: DiskId, round: u64) -> bool {
        self.confirmed.get(&disk).is_some_and(|echoed| *echoed >= Round { term: self.term(), number: round })
    }
}
