//! A stopping voter hands its vote to a spare, so that the store keeps a full set of voters without it.
//!
//! At the stop signal, the node starts to announce its stop to all peers. The leader moves one vote at a time
//! to the spares that stay, while the node keeps serving. The node leaves only with the leader's permission.
//! Because the leader decides for all nodes, any number of them can stop at once.

use crate::raft::voters::VoteHandover;
use crate::server::Server;
use crate::server::context::{Cx, Handle};
use crate::storage::record::DiskId;
use crate::support::logging::log_line;
use devts::{Event, NodeId};
use futures_util::future::join_all;
use log::Level;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::shutdown::handover";

/// How long after the stop request a node waits for the leader's permission.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long each announcement waits for responses.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// The interval between two requests for permission.
const RETRY: Duration = Duration::from_millis(100);
/// The interval between two announcements.
const REPEAT: Duration = Duration::from_millis(500);
/// How long the leader waits before it moves a vote. If all instances are stopping, their signals arrive
/// within this time, and no vote needs to move.
const SETTLE: Duration = Duration::from_millis(500);

/// Announces that the sender is stopping.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.stopping", codec = "cbor", reply = LeavePermission, background)]
pub(crate) struct StopAnnouncement {}

/// Whether a stopping node may leave. Only the leader grants this.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LeavePermission {
    may_leave: bool,
}

impl Server {
    pub(crate) fn on_stopping(&mut self, cx: &Cx) -> LeavePermission {
        let disk = if cx.from() == cx.id() { Some(self.me) } else { self.members.disk(cx.from()) };
        let Some(disk) = disk else { return LeavePermission::default() };
        self.members.set_stopping(cx.from(), disk, cx.now());
        // During a change of voters, even a spare may already be needed for the joint quorum.
        let is_stable =
            self.replica.as_ref().is_some_and(|replica| replica.is_ready() && replica.is_config_stable());
        LeavePermission { may_leave: is_stable && self.handover(cx).is_none() }
    }

    /// Returns the disks of this store whose nodes are running, including this one.
    pub(crate) fn present(&self) -> BTreeSet<DiskId> {
        let others = self.replica.as_ref().map(|replica| self.members.of_store(replica.founders()));
        others.unwrap_or_default().into_iter().chain([self.me]).collect()
    }

    /// Returns the vote that has to move. Returns `None` if no voter is leaving, or if the nodes that stay
    /// could not make up for it.
    pub(crate) fn handover(&self, cx: &Cx) -> Option<VoteHandover> {
        let voters = self.replica.as_ref()?.voters().voters;
        let present = self.present();
        let staying: BTreeSet<DiskId> =
            present.iter().copied().filter(|disk| self.members.stopping_since(*disk).is_none()).collect();
        let quorum_of = |voters: usize| voters / 2 + 1;
        if staying.len() < quorum_of(voters.len().min(cx.expected())) {
            return None;
        }
        let has_spare = !staying.is_subset(&voters);
        // Without a spare, all that stay are voters. If they are too few for the current quorum although they
        // are enough for the expected one, the store has more voters than expected, and can shrink.
        if !has_spare && staying.len() >= quorum_of(voters.len()) {
            return None;
        }
        let left_at = |disk: &DiskId| self.members.has_left(*disk).then_some(Duration::ZERO);
        let since =
            voters.iter().filter_map(|disk| self.members.stopping_since(*disk).or(left_at(disk))).max()?;
        // Voters that are already gone come first. The leader comes last, since replacing it costs an
        // election.
        let voter =
            voters.difference(&staying).min_by_key(|disk| (present.contains(disk), **disk == self.me))?;
        Some(VoteHandover { voter: *voter, has_spare, is_settled: cx.now() >= since + SETTLE })
    }

    /// Returns whether a vote could have to move before this node leaves.
    fn needs_release(&self, cx: &Cx) -> bool {
        let Some(replica) = self.replica.as_ref().filter(|_| self.is_serving()) else { return false };
        let voters = replica.voters().voters;
        !self.present().is_subset(&voters) || voters.len() > cx.expected() || !replica.is_config_stable()
    }
}

/// Announces the stop until the node has stopped, so that new peers and new leaders learn of it too.
pub(super) async fn keep_announcing(node: &Handle) {
    loop {
        announce(node).await;
        node.sleep(REPEAT).await;
    }
}

/// Waits for the leader's permission to leave, if the node needs it.
pub(super) async fn wait_for_release(node: &Handle, requested_at: Duration) {
    while node.with(|server, cx| server.needs_release(cx)).await.unwrap_or(false) && !announce(node).await {
        if node.now() >= requested_at + TIMEOUT {
            let text = format!(
                "stopping, although no leader confirmed within {TIMEOUT:?} that the store keeps its quorum. If \
                 calls fail with `NoMajority`, restart this node with its directory"
            );
            return log_line(node, Level::Warn, LOG_TARGET, text);
        }
        node.sleep(RETRY).await;
    }
}

/// Announces the stop to all nodes of the store, including this one. Returns whether the node may leave.
async fn announce(node: &Handle) -> bool {
    let find = |server: &mut Server, cx: &mut Cx| server.members.nodes().chain([cx.id()]).collect::<Vec<_>>();
    let Ok(audience) = node.with(find).await else { return true };
    let query = async |to: &NodeId| {
        let response = node.request(*to, StopAnnouncement {}).timeout(REQUEST_TIMEOUT).await;
        response.is_ok_and(|release| release.may_leave)
    };
    join_all(audience.iter().map(query)).await.contains(&true)
}
