//! A stopping voter hands its vote to a spare, so that the store keeps a full set of voters without it.
//!
//! At the stop signal, the node starts to announce its stop to all peers. The leader moves the votes
//! to the spares that stay, while the node keeps serving. If a vote may have to move, the node leaves only
//! with the leader's permission, or once its removal is committed. Because the leader decides for all nodes,
//! any number of them can stop at once.

use super::LATE_TURN;
use super::departure::Departure;
use crate::raft::quorum::quorum_of;
use crate::raft::voters::VoteHandover;
use crate::server::Server;
use crate::server::context::{Cx, Handle};
use crate::server::member::Member;
use crate::storage::record::DiskId;
use crate::support::attempt::first;
use devts::{Event, NodeId};
use futures_util::FutureExt;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long each announcement waits for responses.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between two requests for permission.
const RETRY: Duration = Duration::from_millis(100);
/// The interval between two announcements.
const REPEAT: Duration = Duration::from_millis(500);
/// How long the leader waits before it moves a vote. If all instances are stopping, their signals arrive
/// within this time, and no vote needs to move.
const SETTLE: Duration = Duration::from_millis(500);
/// How long after the signal a [dispensable](Member::is_dispensable) node waits for a handover. An
/// overloaded process needs the rest of its time to leave.
const OPTIONAL_HANDOVER: Duration = Duration::from_secs(12);

/// Announces that the sender is stopping.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.stopping", codec = "cbor", reply = LeavePermission, background)]
pub(crate) struct StopAnnouncement {}

/// Whether a stopping node may leave.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LeavePermission {
    /// Whether the leader has no vote to move, which is also the case if it sees no spare.
    may_leave: bool,
    /// Whether the voters that stay form a quorum.
    keeps_quorum: bool,
    /// A commit index at which the stopping node has no vote. A voter is not sent the entry that removes it,
    /// and would otherwise have to wait for the next leader.
    removed_at: Option<u64>,
}

impl Server {
    pub(crate) fn on_stop_announcement(&mut self, cx: &Cx) -> LeavePermission {
        let known = self.phase.known_mut();
        let disk = if cx.from() == cx.id() { Some(known.me) } else { known.members.disk(cx.from()) };
        let Some(disk) = disk else { return LeavePermission::default() };
        known.members.set_stopping(cx.from(), disk, cx.now());
        self.phase.member().map(|member| member.leave_permission(cx.from(), disk, cx)).unwrap_or_default()
    }
}

impl Member {
    fn leave_permission(&self, node: NodeId, disk: DiskId, cx: &Cx) -> LeavePermission {
        let replica = &self.replica;
        // During a change of voters, even a spare may already be needed for the joint quorum.
        let is_stable = replica.are_voters_stable();
        let keeps_quorum = self.keeps_quorum_without(disk, cx);
        let is_removed =
            is_stable && self.known.members.has_joined(node, replica.founders()) && !replica.is_voter(disk);
        LeavePermission {
            may_leave: replica.is_ready() && is_stable && self.handover(cx).is_none(),
            keeps_quorum,
            removed_at: (keeps_quorum && is_removed).then(|| replica.committed()),
        }
    }

    /// Returns the present voters and spares whose nodes have not announced a stop.
    pub(super) fn staying(&self) -> BTreeSet<DiskId> {
        let present = self.present_without_non_voters().into_iter();
        present.filter(|disk| self.known.members.stopping_since(*disk).is_none()).collect()
    }

    /// Returns whether the other voters that stay, and are able to vote, form a quorum.
    pub(super) fn keeps_quorum_without(&self, leaving: DiskId, cx: &Cx) -> bool {
        let staying = self.staying();
        let can_vote = |disk| disk != leaving && staying.contains(&disk) && !self.is_stalled(disk, cx.now());
        self.replica.is_quorum_for_all(can_vote)
    }

    /// Returns the vote that has to move. Returns `None` if no voter is leaving, or if the nodes that stay
    /// could not make up for it.
    pub(in crate::server) fn handover(&self, cx: &Cx) -> Option<VoteHandover> {
        let voters = self.replica.voters().voters;
        let members = &self.known.members;
        let present = self.present();
        let staying = self.staying();
        if staying.len() < quorum_of(voters.len().min(cx.expected())) {
            return None;
        }
        let has_spare = !staying.is_subset(&voters);
        // Without a spare, all that stay are voters. If they are too few for the current quorum although they
        // are enough for the expected one, the store has more voters than expected, and can shrink.
        if !has_spare && staying.len() >= quorum_of(voters.len()) {
            return None;
        }
        let left_at = |disk: &DiskId| members.has_left(*disk).then_some(Duration::ZERO);
        let since = voters.iter().filter_map(|disk| members.stopping_since(*disk).or(left_at(disk))).max()?;
        // Voters that are already gone come first. The leader comes last, since replacing it costs an
        // election.
        let voter = voters
            .difference(&staying)
            .min_by_key(|disk| (present.contains(disk), **disk == self.known.me))?;
        Some(VoteHandover { voter: *voter, has_spare, is_settled: cx.now() >= since + SETTLE })
    }

    /// Returns whether a vote could have to move before this node leaves.
    fn needs_release(&self, departure: &Departure, cx: &Cx) -> bool {
        let voters = self.replica.voters().voters;
        let can_move = !self.present_without_non_voters().is_subset(&voters) || voters.len() > cx.expected();
        self.accepts_calls()
            && (!self.replica.are_voters_stable() || (can_move && !departure.is_cluster_stopping(self, cx)))
    }

    /// Returns whether this node's log ends before `index`, in a joint configuration that removes its vote.
    fn is_removed_at(&self, index: u64) -> bool {
        let new_voters = self.replica.voters().new_voters;
        !new_voters.is_empty() && !new_voters.contains(&self.known.me) && self.replica.last().index < index
    }

    /// Returns whether the other voters form a quorum. A leader that is changing the voters is still not
    /// dispensable, because the other stopping nodes would have to wait for an election.
    fn is_dispensable(&self, cx: &Cx) -> bool {
        let is_changing_voters = self.replica.is_leader() && !self.replica.are_voters_stable();
        !is_changing_voters && self.keeps_quorum_without(self.known.me, cx)
    }

    fn may_leave(&self, permission: &LeavePermission, departure: &mut Departure, cx: &Cx) -> bool {
        departure.track_successors(self, cx);
        if permission.removed_at.is_some_and(|index| self.is_removed_at(index)) {
            return true;
        }
        (permission.may_leave || !self.needs_release(departure, cx))
            && (permission.keeps_quorum || !departure.is_quorum_at_stake(self, cx))
    }
}

/// Announces the stop until the node has stopped, so that new peers and new leaders learn of it too.
pub(super) async fn keep_announcing(node: &Handle) {
    loop {
        announce(node).await;
        node.sleep(REPEAT).await;
    }
}

/// Waits until the node may leave, for as long as the deadline of the stop allows.
pub(super) async fn wait_for_release(node: &Handle, signalled_at: Duration) {
    let is_released = async |permission| {
        let check = move |server: &mut Server, cx: &mut Cx| {
            let Some(member) = server.phase.member() else { return true };
            member.may_leave(&permission, &mut server.common.departure, cx)
                || (member.is_dispensable(cx) && cx.now() >= signalled_at + OPTIONAL_HANDOVER)
        };
        node.with(check).await.unwrap_or(true)
    };
    let released = async {
        // A node that needs no permission does not wait for the responses.
        while !is_released(LeavePermission::default()).await && !is_released(announce(node).await).await {
            node.sleep(RETRY).await;
        }
    };
    let expired = async {
        node.standby_expired().await;
        let verdict = node.with(|server, cx| {
            let departure = &mut server.common.departure;
            if let Some(member) = server.phase.member()
                && !member.may_leave(&LeavePermission::default(), departure, cx)
            {
                departure.give_up_handover(member, cx);
            }
        });
        let verdict = verdict.map(drop).shared();
        // The task keeps a late turn queued, so that it still runs before the `stopping` hook.
        node.spawn(verdict.clone());
        _ = node.with_timeout(LATE_TURN, verdict).await;
    };
    first(released, expired).await;
}

/// Announces the stop to all voters and spares, including this node. Returns the leader's permission, or else
/// the latest report of this node's removal.
async fn announce(node: &Handle) -> LeavePermission {
    let find = |server: &mut Server, cx: &mut Cx| {
        let members = &server.phase.known().members;
        let is_non_voter = |node: &NodeId| {
            server
                .phase
                .member()
                .zip(members.disk(*node))
                .is_some_and(|(member, disk)| member.is_non_voter(disk))
        };
        let audience: Vec<NodeId> =
            members.nodes().filter(|node| !is_non_voter(node)).chain([cx.id()]).collect();
        (audience, REQUEST_TIMEOUT + server.common.lateness.per_round_trip())
    };
    let (audience, timeout) = node.with(find).await.unwrap_or_default();
    let query = async |to: &NodeId| node.request(*to, StopAnnouncement {}).timeout(timeout).await;
    let responses = join_all(audience.iter().map(query)).await;
    let permissions = responses.into_iter().flatten();
    let relevant = permissions.filter(|permission| permission.may_leave || permission.removed_at.is_some());
    relevant.max_by_key(|permission| (permission.may_leave, permission.removed_at)).unwrap_or_default()
}
