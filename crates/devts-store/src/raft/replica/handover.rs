//! Elections and quorums during a change of voters.
//!
//! Raft is live because the most recent log can always win an election. That fails if the replica with that
//! log has no vote in its own latest configuration, and so cannot campaign, while a candidate with a joint
//! configuration needs its vote. There are two such replicas:
//!
//! * one that has appended the final configuration which removes it, and
//! * a learner that is missing the joint configuration which promotes it.
//!
//! So a replica without a vote requires of a candidate only the entries that it knows to be committed. That is
//! safe, because the quorum of each commit and that of each later election share a *voter* of the last
//! configuration that was committed before, or of its new half. That voter has the entry, and either still
//! compares whole logs, or has been removed by a later change. A candidate that has the joint configuration of
//! that change either has the entry too, or shares one of the new voters with its quorum.

use super::Replica;
use crate::raft::quorum::is_quorum_of;
use crate::storage::record::{DiskId, Position};
use noraft::{ClusterConfig, LogIndex};

impl Replica {
    /// Returns the position that the log of a candidate must have reached to get this replica's vote.
    ///
    /// A leader that is committing its own removal needs no successor yet, and so is as strict as a voter.
    pub(in crate::raft) fn required_of_candidate(&self) -> Position {
        match self.is_voter(self.me) || self.is_leader() {
            true => self.last(),
            false => self.position_at(self.last_known_commit()),
        }
    }

    /// Returns the highest index that is known to be committed.
    ///
    /// The commit index can be behind after a restart, but a final configuration is proof too: its leader had
    /// committed the joint configuration, and an entry of its own term. Both matter, because a position of an
    /// earlier term could be exceeded by a log without it (figure 8 of the Raft paper).
    fn last_known_commit(&self) -> u64 {
        let committed = self.progress().index;
        let is_joint = |index| self.config_at(index).is_some_and(ClusterConfig::is_joint_consensus);
        let is_final = |index: &u64| is_joint(index - 1) && !is_joint(*index);
        let Some(end) = (committed + 1..=self.last().index).rfind(is_final) else { return committed };
        let term = self.position_at(end).term;
        let is_joint_in_term = |index: &u64| is_joint(*index) && self.position_at(*index).term == term;
        (committed..end).rev().take_while(is_joint_in_term).last().unwrap_or(committed)
    }

    /// Returns the joint configuration, if no later one is known to be committed.
    fn unfinished_change(&self) -> Option<&ClusterConfig> {
        self.config_at(self.released_commit.max(self.applied)).filter(|config| config.is_joint_consensus())
    }

    pub(crate) fn has_unfinished_change(&self) -> bool {
        self.unfinished_change().is_some()
    }

    /// Like [`Replica::is_quorum`], but also holds for a peer that has missed the end of a change of voters.
    pub(crate) fn is_quorum_for_all(&self, has: impl Fn(DiskId) -> bool) -> bool {
        self.is_quorum(&has) && self.unfinished_change().is_none_or(|joint| is_quorum_of(joint, &has))
    }

    fn config_at(&self, index: u64) -> Option<&ClusterConfig> {
        self.raft.log().get_position_and_config(LogIndex::new(index)).map(|(_, config)| config)
    }
}
