//! Detects replicas whose maps differ. Restoring old copies of several disks can cause that, because one log
//! position then holds two different entries.

use crate::raft::members::short;
use crate::raft::replica::Conflict;
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::life_cycle::phase::Fault;
use crate::server::member::Member;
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

/// The digests that peers have responded with, as `(index, digest)`.
type Digests = Vec<(NodeId, (u64, u64))>;

impl Server {
    /// Returns the most recent digest of the map at or before index `until`, as `(index, digest)`.
    pub(crate) fn digest(&self, until: u64) -> Option<(u64, u64)> {
        self.phase.replica()?.digest(until)
    }

    /// Compares the map's digest with those of the peers.
    pub(crate) fn compare_maps(&mut self, cx: &mut Cx) {
        let Some(member) = self.phase.member() else { return };
        let until = member.replica.applied();
        let node = cx.handle();
        // Non-voters compare themselves with the other nodes, but must not outvote them.
        let disks = member.present_peers().into_iter().filter(|disk| !member.is_non_voter(*disk));
        let others: Vec<NodeId> = disks.filter_map(|disk| member.known.members.node(disk)).collect();
        let digests = async move {
            let query = async |to| {
                Some((to, node.request(to, DigestRequest { until }).timeout(REQUEST_TIMEOUT).await.ok()??))
            };
            join_all(others.into_iter().map(query)).await.into_iter().flatten().collect()
        };
        member.then(cx, digests, |member, _, _, digests| member.compare_digests(digests));
    }
}

impl Member {
    /// Fails if this node is in the minority, or on a tie if it is not the leader.
    fn compare_digests(&self, digests: Digests) -> Result<(), Fault> {
        let local_digest = |index| self.replica.digest(index).filter(|(at, _)| *at == index);
        let known = digests.into_iter().filter(|(_, (index, _))| local_digest(*index).is_some());
        let (same, differ): (Vec<_>, Vec<_>) =
            known.partition(|(_, digest)| local_digest(digest.0) == Some(*digest));
        match differ.first() {
            Some((other, _)) if differ.len() + usize::from(!self.replica.is_leader()) > same.len() + 1 => {
                Err(diverged(&format!("the map of node {} differs from that of this node", short(*other))))
            }
            _ => Ok(()),
        }
    }

    /// Returns the fault for a leader whose log conflicts with a committed entry.
    pub(in crate::server) fn conflict_fault(&self, Conflict { with, index }: Conflict) -> Fault {
        let other = self.known.members.name(with);
        diverged(&format!(
            "entry {index} is committed on this node, but the leader, {other}, has a different entry there"
        ))
    }
}

/// Only an operator can decide which of two diverged replicas has the right data.
fn diverged(why: &str) -> Fault {
    let text = "Disks were restored from old copies, or have lost data. This node stops to avoid serving \
                inconsistent results. Do not delete its directory, which may have the only copy of acknowledged \
                writes. To continue with the data of the other nodes, move it away and restart the node. To \
                continue with this node's data, move away the directories of the others instead, start all \
                instances, and run `devts store recover`";
    Fault::Halt(format!("{why}. {text}"))
}
