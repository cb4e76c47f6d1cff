//! Elections and quorums during a change of voters.
//!
//! Raft is live because the most recent log can always win an election. That fails if the replica with that
//! log has no vote in its own latest configuration, and so cannot campaign, while a candidate with a joint
//! configuration needs its vote. There are two such replicas:
//!
//! * one that has appended the final configuration which removes it, and
//! * a learner that is missing the joint configuration which promotes it.
//!
//! So a replica without a vote requires of a candidate only the entries that it knows to be committed.
//!
//! That is safe. Take the first commit that a candidate is missing, and the last configuration that was
//! committed before it. The quorum of that commit and the quorum of the election both include a majority of
//! that configuration's voters, or of its new voters if it is joint. So they share such a voter, which has
//! the entry.
//!
//! * If it is still a voter, it compares whole logs, and refuses.
//! * Otherwise it has a later final configuration, which proves that the joint one before it is committed. It
//!   refuses unless the candidate has that joint configuration. In that case the commit was made under the
//!   joint configuration too, and the argument repeats with one of its new voters.

use super::Replica;
use crate::raft::quorum::is_quorum_of;
use crate::storage::record::{DiskId, Position};
use noraft::{ClusterConfig, LogIndex};

impl Replica {
    /// Returns the position that the log of a candidate must have reached to get this replica's vote.
    pub(in crate::raft) fn required_of_candidate(&self) -> Position {
        if self.is_voter(self.me) { self.last() } else { self.position_at(self.last_known_commit()) }
    }

    /// Returns whether a request for this replica's vote is dropped, together with its term.
    ///
    /// A removed voter is not sent the entry that removes it, and keeps campaigning. Its term would depose
    /// the leader, including one that is still committing its own removal.
    pub(super) fn ignores_candidate(&self, candidate: DiskId, last: Position) -> bool {
        let required = if self.is_leader() { self.last() } else { self.required_of_candidate() };
        !self.is_voter(candidate) && last < required
    }

    /// Returns the end of a candidate's log as the core is told it. The core compares whole logs, so a log
    /// that suffices must not appear shorter than this replica's.
    pub(super) fn log_end_for_core(&self, last: Position) -> Position {
        if last >= self.required_of_candidate() { last.max(self.last()) } else { last }
    }

    /// Returns an index that is known to be committed, and that covers the last completed joint
    /// configuration.
    ///
    /// The commit index can be behind after a restart. But the leader that appended a final configuration had
    /// committed the joint one, and the first entry of its own term. This function returns the later of the
    /// two: a log can be more recent than an entry of an earlier term without having it (figure 8 of the Raft
    /// paper).
    fn last_known_commit(&self) -> u64 {
        let committed = self.progress().index;
        let is_joint = |index| self.config_at(index).is_some_and(ClusterConfig::is_joint_consensus);
        let is_final = |index: &u64| is_joint(index - 1) && !is_joint(*index);
        let Some(final_index) = (committed + 1..=self.last().index).rfind(is_final) else { return committed };
        let term = self.position_at(final_index).term;
        let is_joint_in_term = |index: &u64| is_joint(*index) && self.position_at(*index).term == term;
        let proven = (committed..final_index).rev().take_while(is_joint_in_term).last();
        proven.expect("a leader starts its term before it ends a joint configuration")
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
