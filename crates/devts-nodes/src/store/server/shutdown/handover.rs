//! A node that is asked to stop first makes sure that the store keeps its quorum without it.
//!
//! The stopping node announces its stop to all peers, and waits for the leader's permission to leave. If the
//! remaining voters would not form a quorum but spare nodes could, the leader first moves votes to the
//! spares. Because the leader decides for all nodes, any number of them can stop at once. A rolling restart
//! always leaves a quorum, and so moves no vote.

use crate::store::raft::voters::Shortage;
use crate::store::server::Server;
use crate::store::server::context::{Cx, Handle};
use crate::store::storage::record::{DiskId, Voters};
use devts::toolkit::log_line;
use devts::{Event, NodeId, RequestError, StopGuard};
use futures_util::future::join_all;
use log::Level;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a stop waits for the leader's permission.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long each announcement waits for responses.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// The interval between announcements.
const RETRY: Duration = Duration::from_millis(100);
/// How long the leader waits before it moves a vote. In a fast rolling restart, the node that was restarted
/// last may be up without having introduced itself yet.
const SETTLE: Duration = Duration::from_millis(500);

/// Announces that the sender is stopping. Older releases have no handler for it.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.stopping", codec = "cbor", reply = Release)]
pub(crate) struct Stopping {}

/// Whether a stopping node may leave. Only the leader grants this.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Release {
    may_leave: bool,
}

impl Server {
    /// Starts the task that runs the handover once a stop is requested.
    pub(crate) fn prepare_handover(cx: &Cx) {
        // The guard outlasts the task's own timeout, so that the task gets to log the reason.
        if let Some(guard) = cx.delay_stop(TIMEOUT + 2 * REQUEST_TIMEOUT) {
            cx.spawn(hand_over(cx.handle(), guard));
        }
    }

    pub(crate) fn on_stopping(&mut self, cx: &Cx) -> Release {
        let disk = if cx.from() == cx.id() { Some(self.me) } else { self.members.disk(cx.from()) };
        let Some(disk) = disk else { return Release::default() };
        self.members.set_stopping(cx.from(), disk, cx.now());
        // During a change of voters, even a spare may already be needed for the joint quorum.
        let is_stable =
            self.replica.as_ref().is_some_and(|replica| replica.is_ready() && replica.is_steady());
        Release { may_leave: is_stable && self.shortage(cx.now()).is_none() }
    }

    /// Returns the disks of this store whose nodes are running, including this one.
    pub(crate) fn present(&self) -> BTreeSet<DiskId> {
        let others = self.replica.as_ref().map(|replica| self.members.of_store(replica.founders()));
        others.unwrap_or_default().into_iter().chain([self.me]).collect()
    }

    /// Returns the vote that has to move. Returns `None` if the remaining voters form a quorum, or if moving
    /// votes could not create one.
    pub(crate) fn shortage(&self, now: Duration) -> Option<Shortage> {
        let voters = self.replica.as_ref()?.voters().voters;
        let present = self.present();
        let staying: BTreeSet<DiskId> =
            present.iter().copied().filter(|disk| self.members.stopping_since(*disk).is_none()).collect();
        let quorum = voters.len() / 2 + 1;
        if voters.intersection(&staying).count() >= quorum || staying.len() < quorum {
            return None;
        }
        let since = voters.iter().filter_map(|disk| self.members.stopping_since(*disk)).max()?;
        // Voters that are already gone come first. The leader comes last, since replacing it costs an
        // election.
        let voter =
            voters.difference(&staying).min_by_key(|disk| (present.contains(disk), **disk == self.me))?;
        Some(Shortage { voter: *voter, is_settled: now >= since + SETTLE })
    }

    /// Returns the nodes to which a stop is announced, including this one. Empty if no vote could move.
    fn handover_audience(&self, me: NodeId) -> Vec<NodeId> {
        let Some(replica) = self.replica.as_ref().filter(|_| self.is_serving()) else { return Vec::new() };
        let Voters { voters, .. } = replica.voters();
        let present = self.present();
        if present.is_subset(&voters) && replica.is_steady() {
            return Vec::new();
        }
        present.into_iter().filter_map(|disk| self.members.node(disk)).chain([me]).collect()
    }
}

async fn hand_over(node: Handle, guard: StopGuard) {
    node.stop_requested().await;
    let deadline = node.now() + TIMEOUT;
    while !announce(&node).await {
        if node.now() >= deadline {
            let text = format!(
                "stopping, although no leader confirmed within {TIMEOUT:?} that the store keeps its quorum. If \
                 calls fail with `NoMajority`, restart this node with its directory"
            );
            log_line(&node, Level::Warn, module_path!(), text);
            break;
        }
        node.sleep(RETRY).await;
    }
    drop(guard);
    // Other stop guards can keep the node running for a while, and it must not be given a vote meanwhile.
    loop {
        node.sleep(SETTLE).await;
        announce(&node).await;
    }
}

/// Announces the stop. Returns whether the node may leave.
async fn announce(node: &Handle) -> bool {
    let find = |server: &mut Server, cx: &mut Cx| (server.handover_audience(cx.id()), server.leader(cx.id()));
    let Ok((audience, leader)) = node.with(find).await else { return true };
    let ask = async |to: &NodeId| match node.request(*to, Stopping {}).timeout(REQUEST_TIMEOUT).await {
        Ok(release) => release.may_leave,
        // A leader on an older release never moves votes for a stop, so there is nothing to wait for.
        Err(RequestError::NoHandler { .. }) => leader == Some(*to),
        Err(_) => false,
    };
    audience.is_empty() || join_all(audience.iter().map(ask)).await.contains(&true)
}
