//! Keeps a stopping voter up while other nodes need its vote to finish their work.
//!
//! When all instances stop at once, the idle ones would otherwise leave first. The others could then neither
//! serve their last requests nor record the outcomes of their jobs, which would run again as if after a
//! crash.
//!
//! A node reports that it has finished before it queries its peers. So two nodes cannot both leave on the
//! assumption that the other one stays, and two finished nodes never wait for each other.

use super::query_in_time;
use crate::server::Server;
use crate::server::context::Handle;
use crate::server::member::Member;
use crate::support::attempt::{COMMIT_TIMEOUT, DEFAULT_GRACE};
use devts::{Cluster, Event, NodeId};
use devts_proto::sorted::{SortedMap, SortedSet};
use futures_util::FutureExt;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const POLL: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// How long after its own signal a node waits for a stopping peer, unless the peer reports that it needs
/// more. It covers the default grace period of a job, and recording the outcome.
const DEFAULT_WAIT: Duration = DEFAULT_GRACE.saturating_add(COMMIT_TIMEOUT);
/// How long after its own stop request a node waits for a working peer that may be about to get its signal.
const NOTICE: Duration = Duration::from_secs(2);

/// Queries what a node is working on, and whether it is about to stop.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.activity", codec = "cbor", reply = Activity, background)]
pub(crate) struct ActivityRequest {}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Activity {
    /// Whether a scheduled job is running.
    is_running: bool,
    #[serde(rename = "is_stopping")]
    is_draining: bool,
    /// Whether the node's process has finished its requests and its work. Every node sends it, but
    /// without the default it would change the schema fingerprint.
    #[serde(default)]
    has_finished: bool,
    /// How long after its signal the node may need for its work, if it has any.
    #[serde(default)]
    time_to_finish: Option<Duration>,
}

impl Activity {
    pub(crate) fn of(server: &mut Server, node: &Cluster) -> Activity {
        Activity {
            is_running: server.jobs().is_running(),
            is_draining: node.is_draining(),
            has_finished: node.work_finished().now_or_never().is_some(),
            time_to_finish: node.time_to_finish(),
        }
    }

    /// Returns until when a node waits for this peer, given the times of its own signal and stop request.
    fn deadline(&self, signalled_at: Duration, requested_at: Duration) -> Duration {
        if self.has_finished {
            Duration::ZERO
        } else if self.is_draining || self.is_running {
            signalled_at.saturating_add(self.time_to_finish.unwrap_or_default().max(DEFAULT_WAIT))
        } else {
            // A peer that is not draining keeps taking new jobs, so waiting for their end is futile.
            self.time_to_finish.map_or(Duration::ZERO, |_| requested_at + NOTICE)
        }
    }
}

impl Member {
    /// Returns whether this node is a voter, and the peers in `staying` do not form a quorum without it.
    fn is_vote_needed(&self, staying: &SortedSet<NodeId>) -> bool {
        let stays = |disk| self.known.members.node(disk).is_some_and(|peer| staying.contains(&peer));
        self.replica.voters().voters.contains(&self.known.me) && !self.replica.is_quorum(stays)
    }
}

/// Returns once no peer has work for which it needs this node's vote, or the deadline of that work has
/// passed.
pub(super) async fn support_peers(node: &Handle, signalled_at: Duration, requested_at: Duration) {
    // A peer that is too busy to respond in time is judged by its last response.
    let mut activities = SortedMap::<NodeId, Activity>::new();
    while let Some(peers) = dependent_peers(node).await {
        let query = async |peer: &NodeId| {
            Some((*peer, node.request(*peer, ActivityRequest {}).timeout(REQUEST_TIMEOUT).await.ok()?))
        };
        activities.extend(join_all(peers.iter().map(query)).await.into_iter().flatten());
        let deadline = |peer| match activities.get(peer) {
            Some(activity) => activity.deadline(signalled_at, requested_at),
            None => requested_at + NOTICE,
        };
        if peers.iter().all(|peer| node.now() >= deadline(peer)) {
            return;
        }
        let stays = |peer: &NodeId| activities.get(peer).is_some_and(|activity| !activity.has_finished);
        let staying: SortedSet<NodeId> = peers.into_iter().filter(stays).collect();
        let is_needed = move |server: &mut Server, _: &mut _| {
            server.phase.member().is_some_and(|member| member.is_vote_needed(&staying))
        };
        if !query_in_time(node, is_needed).await.unwrap_or(false) {
            return;
        }
        node.sleep(POLL).await;
    }
}

/// Returns the peers, unless this node has no vote or the store has no quorum even with it.
async fn dependent_peers(node: &Handle) -> Option<Vec<NodeId>> {
    let find = |server: &mut Server, _: &mut _| {
        let member = server.phase.member()?;
        let matters = member.is_quorum_present() && member.is_vote_needed(&SortedSet::new());
        matters.then(|| member.known.members.nodes().collect())
    };
    query_in_time(node, find).await?
}
