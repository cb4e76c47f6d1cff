//! Detects replicas whose maps differ. Restoring old copies of several disks can cause that, because one log
//! position then holds two different entries.

use super::Server;
use super::context::Cx;
use crate::store::raft::members::short;
use crate::store::raft::replica::Conflict;
use crate::store::storage::journal::JournalState;
use devts::{Event, NodeId};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The pause between two comparisons.
pub(crate) const COMPARE: Duration = Duration::from_secs(2);
/// For so long a node waits for the answers.
const PATIENCE: Duration = Duration::from_secs(1);

/// Asks for a digest of the map after an entry, and the index of that. It is not after this one. Earlier releases do not know the event.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.digest", reply = Option<(u64, u64)>)]
pub(crate) struct AskDigest {
    pub(crate) until: u64,
}

impl Server {
    /// The digest of the map at the last index up to `until`, and that index.
    pub(crate) fn digest(&self, until: u64) -> Option<(u64, u64)> {
        self.replica.as_ref()?.digest(until)
    }

    /// Asks the others for their maps. The node whose map fewer nodes have stops, and of two nodes the one that does not lead.
    pub(crate) fn compare_maps(&mut self, cx: &mut Cx) {
        let Some(replica) = &self.replica else { return };
        let (until, node) = (replica.applied(), cx.handle());
        let others =
            self.members.of_store(replica.founders()).into_iter().filter_map(|disk| self.members.node(disk));
        let others: Vec<NodeId> = others.collect();
        let answers = async move {
            let ask =
                async |to| Some((to, node.request(to, AskDigest { until }).timeout(PATIENCE).await.ok()??));
            join_all(others.into_iter().map(ask)).await
        };
        cx.then(answers, |server, cx, answers| {
            let Some(replica) = &server.replica else { return };
            let own = |index| replica.digest(index).filter(|(at, _)| *at == index);
            let known = answers.into_iter().flatten().filter(|(_, (index, _))| own(*index).is_some());
            let (same, differ): (Vec<_>, Vec<_>) =
                known.partition(|(_, digest)| own(digest.0) == Some(*digest));
            if let Some((other, _)) = differ.first()
                && differ.len() + usize::from(!replica.is_leader()) > same.len() + 1
            {
                server.give_up(
                    &format!("the map of node {} differs from that of this node", short(*other)),
                    cx,
                );
            }
        });
    }

    /// The leader lacks what this node knows as committed.
    pub(super) fn contradict(&mut self, Conflict { with, index }: Conflict, cx: &Cx) {
        let other = self.members.name(with);
        let text = format!(
            "the write {index} on the disk of this node is acknowledged, and the disk of {other}, which leads, has another one there"
        );
        self.give_up(&text, cx);
    }

    /// Nobody here can tell which of two disks has the data that is needed.
    fn give_up(&mut self, why: &str, cx: &Cx) {
        let text = "So disks were replaced by old copies, or have lost data. This node stops, so that nobody gets two different answers. To go on with \
             what the other nodes have, start it with an empty directory";
        self.halt(format!("{why}. {text}"), cx);
    }

    /// Stops the node with an error. It neither stores nor answers anything from now on.
    pub(super) fn halt(&mut self, why: String, cx: &Cx) {
        (self.replica, self.journal) = (None, JournalState::Closed);
        cx.stop_with_error(why);
    }
}
