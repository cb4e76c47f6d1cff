//! Tracks a node's peers: the disk that each of them has, and the store that it belongs to.

use super::message::Hello;
use super::placement::Placement;
use crate::storage::backup::MAX_DISK_ID;
use crate::storage::record::{Configuration, DiskId};
use crate::support::logging::log_line;
use devts::__private::founding;
use devts::membership::Life;
use devts::remote::{Name, Names};
use devts::{Cluster, Member, NodeId};
use devts_proto::sorted::SortedMap;
use log::Level;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// The interval between two reviews of the membership.
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);

/// The interval between two log lines about a missing quorum.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The other nodes of this kind, as described by their `Hello` messages.
#[derive(Debug, Default)]
pub(crate) struct Members {
    known: SortedMap<NodeId, Hello>,
    /// The last node that was seen with each disk.
    last_member: SortedMap<DiskId, Member>,
    /// The last placement of each disk, which outlasts its node. This includes the local disk.
    placements: SortedMap<DiskId, Placement>,
    /// The peers that have the same command schema as this node.
    verified: SortedMap<NodeId, Life>,
    /// The disks whose nodes have left gracefully, or were killed after they had announced their stop.
    left: BTreeSet<DiskId>,
    /// The nodes that have announced their stop, with their disks and the time of the first announcement.
    stopping: SortedMap<NodeId, (DiskId, Duration)>,
    /// Whether a node has joined the store or restarted since the last tick.
    has_newcomer: bool,
    /// The blank disks at the last review, and since when they have been the same.
    last_blank: (BTreeSet<DiskId>, Duration),
    /// When the next review of the membership is due.
    next_review: Duration,
    /// When quorum was lost, or when we last logged that.
    no_quorum_since: Option<Duration>,
    /// Whether the loss of quorum has been logged as a warning. Reminders are logged at info level.
    has_warned: bool,
}

impl Members {
    /// Returns the member that has this disk.
    pub(crate) fn node(&self, disk: DiskId) -> Option<NodeId> {
        self.known.iter().find(|(_, hello)| hello.disk == disk).map(|(node, _)| *node)
    }

    /// Returns the disk of this member.
    pub(crate) fn disk(&self, node: NodeId) -> Option<DiskId> {
        self.known.get(&node).map(|hello| hello.disk)
    }

    pub(crate) fn set_placement(&mut self, disk: DiskId, placement: Placement) {
        self.placements.insert(disk, placement);
    }

    pub(crate) fn zone(&self, disk: DiskId) -> Option<&str> {
        self.placements.get(&disk)?.zone.as_deref()
    }

    /// Returns whether a disk must not get a vote. It may still have one from before.
    pub(crate) fn never_votes(&self, disk: DiskId) -> bool {
        self.placements.get(&disk).is_some_and(|placement| placement.never_votes)
    }

    pub(crate) fn placement(&self, disk: DiskId) -> Placement {
        self.placements.get(&disk).cloned().unwrap_or_default()
    }

    pub(crate) fn set_stopping(&mut self, node: NodeId, disk: DiskId, now: Duration) {
        self.stopping.entry(node).or_insert((disk, now));
    }

    /// Returns when the running node with this disk announced its stop, if it has.
    pub(crate) fn stopping_since(&self, disk: DiskId) -> Option<Duration> {
        self.stopping.values().find(|(stopping, _)| *stopping == disk).map(|(_, since)| *since)
    }

    /// Returns whether the node with this disk has announced its stop, or has already left.
    pub(crate) fn is_leaving(&self, disk: DiskId) -> bool {
        self.has_left(disk) || self.stopping_since(disk).is_some()
    }

    /// Returns the disks that belong to no store yet, including `me`.
    pub(crate) fn blank(&self, me: DiskId) -> BTreeSet<DiskId> {
        let others = self.known.values().filter(|hello| hello.founders.is_empty());
        others.map(|hello| hello.disk).chain([me]).collect()
    }

    /// Records the current blank disks, and returns since when they have been the same.
    pub(crate) fn blank_since(&mut self, blank: &BTreeSet<DiskId>, now: Duration) -> Duration {
        if self.last_blank.0 != *blank {
            self.last_blank = (blank.clone(), now);
        }
        self.last_blank.1
    }

    /// Returns whether a peer belongs to a store.
    pub(crate) fn knows_store(&self) -> bool {
        self.known.values().any(|hello| !hello.founders.is_empty())
    }

    /// Returns whether a peer that belongs to no store holds a backup.
    pub(crate) fn knows_backup(&self) -> bool {
        self.known.values().any(|hello| hello.founders.is_empty() && hello.disk <= MAX_DISK_ID)
    }

    /// Returns whether every peer has reported exactly these blank disks.
    pub(crate) fn all_report(&self, blank: &BTreeSet<DiskId>) -> bool {
        self.known.values().all(|hello| hello.blank == *blank)
    }

    /// Returns whether a peer has this disk and belongs to this store. A blank disk counts too, because it
    /// may be an initial voter that has yet to join.
    pub(crate) fn is_available(&self, disk: DiskId, founders: &BTreeSet<DiskId>) -> bool {
        self.known
            .values()
            .any(|hello| hello.disk == disk && (hello.founders.is_empty() || hello.founders == *founders))
    }

    /// Returns whether a peer is known to belong to this store, and so needs no further `Hello`.
    pub(crate) fn has_joined(&self, node: NodeId, founders: &BTreeSet<DiskId>) -> bool {
        self.known.get(&node).is_some_and(|hello| !hello.founders.is_empty() && hello.founders == *founders)
    }

    pub(crate) fn has_other_store(&self, node: NodeId, founders: &BTreeSet<DiskId>) -> bool {
        self.known.get(&node).is_some_and(|hello| !hello.founders.is_empty() && hello.founders != *founders)
    }

    pub(crate) fn knows_other_store(&self, founders: &BTreeSet<DiskId>) -> bool {
        self.nodes().any(|node| self.has_other_store(node, founders))
    }

    /// Records a peer's introduction. `member` is the peer's entry in the view.
    pub(crate) fn record(&mut self, node: NodeId, member: Option<&Member>, hello: Hello) {
        if let Some(member) = member {
            self.last_member.insert(hello.disk, member.clone());
        }
        self.left.remove(&hello.disk);
        self.has_newcomer |= self.known.get(&node).is_none_or(|before| before.founders != hello.founders);
        // If the disk has moved to a new process, forget the old process.
        self.known.retain(|_, other| other.disk != hello.disk);
        let blank = hello.blank.clone();
        if self.known.insert(node, hello).is_none_or(|before| before.blank != blank) {
            self.next_review = Duration::ZERO; // bootstrap waits until all nodes know each other
        }
    }

    /// Returns whether a peer has joined the store or restarted since the last call.
    pub(crate) fn take_newcomer(&mut self) -> bool {
        std::mem::take(&mut self.has_newcomer)
    }

    /// Returns whether the periodic review of the membership is due. If so, schedules the next one.
    pub(crate) fn start_review(&mut self, now: Duration) -> bool {
        let is_due = now >= self.next_review;
        if is_due {
            self.next_review = now + REVIEW_INTERVAL;
        }
        is_due
    }

    pub(crate) fn retain_nodes(&mut self, nodes: &[NodeId]) {
        self.known.retain(|node, _| nodes.contains(node));
    }

    /// Forgets the disks that are no longer part of the Raft configuration, except for `me`.
    pub(crate) fn retain_disks(&mut self, config: &Configuration, me: DiskId) {
        let Configuration { voters, new_voters, learners } = config;
        let is_of_store =
            |disk: &DiskId| [voters, new_voters, learners].iter().any(|disks| disks.contains(disk));
        // A new disk is known before it is part of the configuration.
        self.last_member.retain(|disk, member| is_of_store(disk) || self.known.contains_key(&member.id));
        self.placements.retain(|disk, _| {
            *disk == me || is_of_store(disk) || self.known.values().any(|hello| hello.disk == *disk)
        });
        self.left.retain(is_of_store);
    }

    pub(crate) fn has_left(&self, disk: DiskId) -> bool {
        self.left.contains(&disk)
    }

    /// Records that a peer has the same command schema as this node.
    pub(crate) fn mark_verified(&mut self, life: Life) {
        self.verified.insert(life.node, life);
    }

    pub(crate) fn is_verified(&self, life: Life) -> bool {
        self.verified.get(&life.node) == Some(&life)
    }

    /// Returns the disks of the members that are not known to have the same command schema as this node.
    pub(crate) fn unverified(&self) -> impl Iterator<Item = DiskId> {
        self.known.iter().filter(|(node, _)| !self.verified.contains_key(node)).map(|(_, hello)| hello.disk)
    }

    /// Returns the disk of a node, even if the node has just gone.
    pub(crate) fn last_disk(&self, node: NodeId) -> Option<DiskId> {
        self.last_member.iter().rfind(|(_, last)| last.id == node).map(|(disk, _)| *disk)
    }

    /// Returns the last node that was seen with this disk.
    pub(crate) fn last_node(&self, disk: DiskId) -> Option<NodeId> {
        self.last_member.get(&disk).map(|member| member.id)
    }

    pub(crate) fn last_address(&self, disk: DiskId) -> Option<SocketAddr> {
        self.last_member.get(&disk).map(|member| member.address)
    }

    /// Returns the applied index, the founders and the id of the furthest peer that serves another store.
    pub(crate) fn furthest_of_other_stores(
        &self,
        founders: &BTreeSet<DiskId>,
    ) -> Option<(u64, &BTreeSet<DiskId>, NodeId)> {
        let others = self.known.iter().filter(|(_, hello)| hello.founders != *founders);
        others.filter_map(|(node, hello)| Some((hello.serving_index?, &hello.founders, *node))).max()
    }

    /// Periodically logs why the store has no quorum. `None` means that it has one.
    pub(crate) fn report(&mut self, missing: Option<String>, node: &Cluster) {
        let Some(missing) = missing else {
            self.no_quorum_since = None;
            self.has_warned = false;
            return;
        };
        let now = node.now();
        if now >= *self.no_quorum_since.get_or_insert(now) + REPORT_INTERVAL {
            self.no_quorum_since = Some(now);
            if !founding::claim_log_line(node, &missing) {
                return;
            }
            let has_warned = std::mem::replace(&mut self.has_warned, true);
            log_line(node, if has_warned { Level::Info } else { Level::Warn }, missing);
        }
    }

    /// Returns a description of a disk for log lines.
    pub(crate) fn name(&self, disk: DiskId) -> String {
        match self.last_member.get(&disk) {
            Some(node) => format!("node {} at {}", short(node.id), node.address),
            None => format!("the node with the disk {disk:016x}"),
        }
    }

    /// Returns the members that have sent a `Hello`.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.known.keys().copied()
    }

    /// Returns the disks of the other members that belong to this store.
    pub(crate) fn of_store(&self, founders: &BTreeSet<DiskId>) -> BTreeSet<DiskId> {
        self.known.values().filter(|hello| hello.founders == *founders).map(|hello| hello.disk).collect()
    }

    /// Records that a node has left gracefully.
    pub(crate) fn mark_left(&mut self, node: NodeId) {
        self.left.extend(self.last_member.iter().filter(|(_, last)| last.id == node).map(|(disk, _)| *disk));
    }

    /// Forgets a member that has gone or restarted. A new process has to send its own `Hello`.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.known.remove(&node);
        self.verified.remove(&node);
        self.left.extend(self.stopping.remove(&node).map(|(disk, _)| disk));
        self.next_review = Duration::ZERO;
    }
}

/// Returns the abbreviated node id for log lines.
pub(crate) fn short(node: NodeId) -> Name {
    Names::among([]).of(node)
}
