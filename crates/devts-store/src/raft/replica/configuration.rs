//! The voters and the learners of a replica's log, and the changes between them.

use super::Replica;
use crate::raft::convert::{from_config, to_config};
use crate::raft::quorum::is_quorum_of;
use crate::storage::record::{Configuration, DiskId};
use noraft::{ClusterConfig, LogIndex};
use std::collections::BTreeSet;

impl Replica {
    pub(crate) fn voters(&self) -> Configuration {
        from_config(self.raft.config())
    }

    /// Returns the voters and the learners of the latest configuration.
    pub(crate) fn disks(&self) -> BTreeSet<DiskId> {
        self.raft.config().unique_nodes().map(noraft::NodeId::get).collect()
    }

    /// Returns the other voters and learners of the latest configuration.
    pub(crate) fn peers(&self) -> impl Iterator<Item = DiskId> {
        self.raft.peers().map(noraft::NodeId::get)
    }

    /// Returns the other voters of the latest configuration, from both halves of a joint one.
    pub(crate) fn other_voters(&self) -> impl Iterator<Item = DiskId> {
        let config = self.raft.config();
        config.voters.union(&config.new_voters).map(|id| id.get()).filter(|disk| *disk != self.me)
    }

    /// Returns whether a disk votes in the latest configuration, or in either half of a joint one.
    pub(crate) fn is_voter(&self, disk: DiskId) -> bool {
        let config = self.raft.config();
        [&config.voters, &config.new_voters].iter().any(|voters| voters.contains(&noraft::NodeId::new(disk)))
    }

    /// Returns whether the disks that satisfy `has` form a quorum. During joint consensus, that takes a
    /// majority of both the old and the new voters.
    pub(crate) fn is_quorum(&self, has: impl Fn(DiskId) -> bool) -> bool {
        is_quorum_of(self.raft.config(), has)
    }

    /// Proposes a configuration change. Returns `false` if it cannot start now.
    ///
    /// The previous change of voters must be [committed](Replica::are_voters_stable), which the core does not
    /// check.
    pub(crate) fn propose_config(&mut self, voters: &Configuration) -> bool {
        self.drain();
        let begun = !self.raft.propose_config(to_config(voters)).is_invalid();
        self.drain();
        begun
    }

    /// Returns whether the last configuration change is committed and joint consensus has ended.
    pub(crate) fn is_config_stable(&self) -> bool {
        self.are_voters_stable() && self.committed_config() == Some(self.raft.config())
    }

    /// Returns whether the last change of voters is committed. The learners may still be changing.
    pub(crate) fn are_voters_stable(&self) -> bool {
        let latest = self.raft.config();
        let is_latest =
            |config: &ClusterConfig| !config.is_joint_consensus() && config.voters == latest.voters;
        !latest.is_joint_consensus() && self.committed_config().is_some_and(is_latest)
    }

    fn committed_config(&self) -> Option<&ClusterConfig> {
        let released = LogIndex::new(self.released_commit.max(self.applied));
        let committed = self.raft.log().get_position_and_config(self.raft.commit_index().min(released));
        committed.map(|(_, config)| config)
    }
}
