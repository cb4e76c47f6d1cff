//! The end of a change of voters, when the leader has appended the final configuration and its successors may
//! still have only the joint one.
//!
//! If the change removes the leader, it can no longer campaign. A successor with the joint configuration
//! needs a majority of the old voters, and with one or two of them that includes the old leader, whose log is
//! longer. By Raft's ordinary rule no node could win (the Raft thesis, section 4.2.2).

use super::{Replica, is_quorum_of};
use crate::raft::convert::to_core;
use crate::storage::record::{DiskId, Position};
use noraft::{ClusterConfig, LogIndex};

impl Replica {
    /// Returns whether this replica may vote for a candidate whose log ends at `last`, although its own log
    /// is longer.
    ///
    /// The candidate has the joint configuration that has removed this replica's vote, and all entries before
    /// it. A later entry is committed only with a majority of the new voters. The candidate needs that
    /// majority too, and its members compare the logs as usual.
    pub(super) fn is_log_of_successor(&self, last: Position) -> bool {
        let log = self.raft.log();
        let leads_to_latest = |config: &ClusterConfig| {
            config.is_joint_consensus() && config.new_voters == log.latest_config().voters
        };
        !self.is_voter(self.me)
            && log.entries().contains(to_core(last))
            && self.config_at(last.index).is_some_and(leads_to_latest)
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
