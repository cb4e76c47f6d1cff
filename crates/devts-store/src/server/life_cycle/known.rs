//! `Known`: what a node has learned under its disk id.
//!
//! Each phase passes it to the next, so a disk error forgets none of it. A restore changes the disk id, and
//! with it replaces all of this at once.

use super::notes::Notes;
use crate::machine::erased::MachineType;
use crate::machine::vocabulary::Vocabulary;
use crate::raft::members::Members;
use crate::rules::rival::Rival;
use crate::server::context::Cx;
use crate::server::machine::divergence::Comparisons;
use crate::server::machine::split::Split;
use crate::server::peers::abstention::Rollback;
use crate::server::proposals::upgrades::Upgrade;
use crate::storage::record::DiskId;
use devts::{Member, NodeId};

#[derive(Debug)]
pub(in crate::server) struct Known {
    /// The id of this node's disk, or 0 until it has been opened.
    pub(in crate::server) me: DiskId,
    /// The peers that have exchanged a `Hello` with this disk.
    pub(in crate::server) members: Members,
    pub(in crate::server) rival: Option<Rival>,
    /// How often an operator has [reinstated](super::second_store::Reinstate) the store.
    pub(in crate::server) reinstatements: u32,
    /// Whether this process may have voted or acknowledged anything. See [`clones`](super::clones).
    pub(in crate::server) has_taken_part: bool,
    /// The last term whose leader has been logged.
    pub(in crate::server) logged_term: u64,
    pub(in crate::server) rollback: Rollback,
    pub(in crate::server) vocabulary: Vocabulary,
    pub(in crate::server) upgrade: Upgrade,
    pub(in crate::server) comparisons: Comparisons,
    pub(in crate::server) split: Split,
}

impl Known {
    pub(in crate::server) fn new(me: DiskId, machine_type: MachineType, notes: Option<&Notes>) -> Known {
        Known {
            me,
            members: Members::default(),
            rival: notes.and_then(|notes| notes.rival.clone()),
            reinstatements: notes.map_or(0, |notes| notes.reinstatements),
            has_taken_part: false,
            logged_term: 0,
            rollback: Rollback::default(),
            vocabulary: Vocabulary::new(machine_type, notes.map(|notes| notes.established.clone())),
            upgrade: Upgrade::default(),
            comparisons: Comparisons::default(),
            split: Split::new(notes.and_then(|notes| notes.split)),
        }
    }

    /// Returns a description of a disk for log lines.
    pub(in crate::server) fn name(&self, disk: DiskId) -> String {
        if disk == self.me { "this node".into() } else { self.members.name(disk) }
    }

    pub(in crate::server) fn is_split(&self) -> bool {
        self.split.index().is_some()
    }

    /// Returns whether a node of this kind is in the view, but has not introduced its disk yet.
    pub(in crate::server) fn awaits_hello(&self, cx: &Cx) -> bool {
        cx.view().iter().any(|member| is_peer(member, cx) && self.members.disk(member.id).is_none())
    }
}

/// Returns whether a member of the cluster is another node of this kind.
pub(in crate::server) fn is_peer(member: &Member, cx: &Cx) -> bool {
    member.kind == cx.kind() && member.id != cx.id()
}

/// Returns the other nodes of this kind, whichever store they belong to.
pub(in crate::server) fn peers_in_view(cx: &Cx) -> Vec<NodeId> {
    cx.view().iter().filter(|member| is_peer(member, cx)).map(|member| member.id).collect()
}
