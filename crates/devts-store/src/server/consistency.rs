//! Detects replicas whose maps differ. Restoring old copies of several disks can cause that, because one log
//! position then holds two different entries.

use super::Server;
use super::context::Cx;
use crate::raft::members::short;
use crate::raft::replica::Conflict;
use crate::storage::journal::JournalState;
use crate::support::logging::with_store_name;
use devts::{Event, NodeId};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The interval between two comparisons.
pub(crate) const COMPARE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a node waits for the responses.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Requests the most recent `(index, digest)` of the map at or before `until`.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.digest", reply = Option<(u64, u64)>, background)]
pub(crate) struct DigestRequest {
    pub(crate) until: u64,
}

impl Server {
    /// Returns the most recent digest of the map at or before index `until`, as `(index, digest)`.
    pub(crate) fn digest(&self, until: u64) -> Option<(u64, u64)> {
        self.replica.as_ref()?.digest(until)
    }

    /// Compares the map's digest with those of the peers. This node stops if it is in the minority, or on a
    /// tie if it is not the leader.
    pub(crate) fn compare_maps(&mut self, cx: &mut Cx) {
        let Some(replica) = &self.replica else { return };
        let until = replica.applied();
        let node = cx.handle();
        let others =
            self.members.of_store(replica.founders()).into_iter().filter_map(|disk| self.members.node(disk));
        let others: Vec<NodeId> = others.collect();
        let responses = async move {
            let query = async |to| {
                Some((to, node.request(to, DigestRequest { until }).timeout(REQUEST_TIMEOUT).await.ok()??))
            };
            join_all(others.into_iter().map(query)).await
        };
        cx.then(responses, |server, cx, responses| {
            let Some(replica) = &server.replica else { return };
            let local_digest = |index| replica.digest(index).filter(|(at, _)| *at == index);
            let known =
                responses.into_iter().flatten().filter(|(_, (index, _))| local_digest(*index).is_some());
            let (same, differ): (Vec<_>, Vec<_>) =
                known.partition(|(_, digest)| local_digest(digest.0) == Some(*digest));
            if let Some((other, _)) = differ.first()
                && differ.len() + usize::from(!replica.is_leader()) > same.len() + 1
            {
                server.halt_diverged(
                    &format!("the map of node {} differs from that of this node", short(*other)),
                    cx,
                );
            }
        });
    }

    /// Stops the node because the leader's log conflicts with a committed entry.
    pub(super) fn halt_on_conflict(&mut self, Conflict { with, index }: Conflict, cx: &Cx) {
        let other = self.members.name(with);
        let text = format!(
            "entry {index} is committed on this node, but the leader, {other}, has a different entry there"
        );
        self.halt_diverged(&text, cx);
    }

    /// Stops the node after replicas have diverged. Only an operator can decide which of them has the right
    /// data.
    fn halt_diverged(&mut self, why: &str, cx: &Cx) {
        let text = "Disks were restored from old copies, or have lost data. This node stops to avoid serving \
                    inconsistent results. To continue with the data of the other nodes, restart it with an \
                    empty directory";
        self.halt(format!("{why}. {text}"), cx);
    }

    /// Stops the node with an error. The replica and the journal are closed first, so that nothing more is
    /// persisted or served.
    pub(super) fn halt(&mut self, why: String, cx: &Cx) {
        self.replica = None;
        self.journal = JournalState::Closed;
        cx.stop_with_error(with_store_name(cx, why));
    }
}
