//! What a member knows about the other nodes of its store: which are present, which leads, and whether they
//! form a quorum.

use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::health::duties::Duty;
use crate::server::member::Member;
use crate::storage::record::DiskId;
use devts::NodeId;
use devts::membership::Life;
use std::collections::BTreeSet;
use std::time::Duration;

impl Member {
    /// Returns the disks of this store whose nodes are running, except for this one.
    pub(in crate::server) fn present_peers(&self) -> BTreeSet<DiskId> {
        self.known.members.of_store(self.replica.founders())
    }

    /// Returns the disks of this store whose nodes are running, including this one.
    pub(in crate::server) fn present(&self) -> BTreeSet<DiskId> {
        self.present_peers().into_iter().chain([self.known.me]).collect()
    }

    /// Returns whether a disk has no vote, and will not get one. Nothing that a commit needs may wait for it.
    pub(in crate::server) fn is_non_voter(&self, disk: DiskId) -> bool {
        self.known.members.never_votes(disk) && !self.replica.is_voter(disk)
    }

    /// Returns the present disks that are voters or spares.
    pub(in crate::server) fn present_without_non_voters(&self) -> BTreeSet<DiskId> {
        self.present().into_iter().filter(|disk| !self.is_non_voter(*disk)).collect()
    }

    /// Returns the disk and the process of each other running node of the store.
    pub(in crate::server) fn peer_processes(&self, cx: &Cx) -> Vec<(DiskId, Life)> {
        let life = |disk| cx.view().member(self.known.members.node(disk)?).map(devts::Member::life);
        self.present_peers().into_iter().filter_map(|disk| Some((disk, life(disk)?))).collect()
    }

    /// Returns the node that this one believes to be the leader. `me` is the id of this node.
    pub(in crate::server) fn leader(&self, me: NodeId) -> Option<NodeId> {
        let leader = self.replica.leader()?;
        if leader == self.known.me { Some(me) } else { self.known.members.node(leader) }
    }

    /// Returns whether this node is the leader, and a quorum has confirmed that within the given time.
    pub(in crate::server) fn leads_quorum(&self, common: &Common, now: Duration, within: Duration) -> bool {
        let is_alone = || self.may(Duty::Lead, now) && self.replica.is_quorum(|disk| disk == self.known.me);
        self.replica.is_leader() && (is_alone() || now < common.reads.confirmed_at() + within)
    }

    /// Returns whether the nodes of a quorum of the voters are running. Those of another store do not count.
    pub(in crate::server) fn is_quorum_present(&self) -> bool {
        self.replica.is_quorum(|disk| self.is_voter_present(disk))
    }

    /// Returns whether a quorum is present even without the voters whose votes are suspended.
    pub(in crate::server) fn can_quorum_vote(&self, now: Duration) -> bool {
        self.persistence.has_joined_store()
            && self.replica.is_quorum(|disk| self.is_voter_present(disk) && !self.abstains(disk, now))
    }

    /// Returns whether a quorum is present, and this store has not yielded to a second store in the cluster.
    pub(in crate::server) fn accepts_calls(&self) -> bool {
        !self.known.is_superseded() && self.is_quorum_present()
    }

    pub(in crate::server) fn is_voter_present(&self, disk: DiskId) -> bool {
        disk == self.known.me || self.known.members.is_available(disk, self.replica.founders())
    }
}
