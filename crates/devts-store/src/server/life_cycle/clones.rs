//! Stops a node whose directory is a copy of that of a running node, because two nodes that share a vote can
//! lose data.
//!
//! A starting node asks its peers for their disks before it introduces its own, so a clone normally stops
//! without any peer noticing. If two nodes get past that, one that has neither voted nor acknowledged
//! anything stops without answering, and the other stays. Otherwise either may have the older data, and both
//! stop.

use super::known::is_peer;
use super::marks::Mark;
use super::phase::Fault;
use super::restore::survey::SurveyRequest;
use crate::raft::members::short;
use crate::raft::message::Hello;
use crate::server::Server;
use crate::server::context::Cx;
use crate::support::logging::with_store_name;
use crate::support::network::scale_timeout;
use devts::toolkit::unblock_disk;
use devts::{Cluster, Error, NodeId};
use futures_util::future::join_all;
use std::time::Duration;

/// How long a starting node waits for the disks of its peers.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The running node can be the copy, if it has started while the original was down.
fn clone_error(running: NodeId) -> String {
    format!(
        "node {} is running with the same disk, so one of the two directories is a copy. If it is this one, start \
         this instance with an empty data directory. Otherwise stop that node, delete the file `{}` in the \
         store's directory here if there is one, and start this instance again",
        short(running),
        Mark::Copy.file()
    )
}

impl Server {
    /// Fails if a running peer has the disk of this starting node, and [marks](Mark::Copy) it then.
    pub(super) fn check_for_original(&self, cx: &Cx) -> impl Future<Output = devts::Result> + Send + use<> {
        let node = Cluster::clone(cx);
        let me = self.phase.known().me;
        let disk = self.common.directory.disk.clone();
        let has_replica = self.phase.member().is_some();
        // A peer that is still starting does not respond, and neither does this node's previous process.
        let may_respond =
            |peer: &&devts::Member| is_peer(peer, cx) && peer.ready && peer.address != cx.address();
        let view = cx.view();
        let peers: Vec<NodeId> =
            view.iter().filter(may_respond).filter(|_| has_replica).map(|peer| peer.id).collect();
        async move {
            let timeout = scale_timeout(&node, TIMEOUT);
            let surveys =
                join_all(peers.iter().map(|peer| node.request(*peer, SurveyRequest {}).timeout(timeout)));
            let disks = surveys.await.into_iter().map(|survey| survey.ok()?.disk);
            let Some((original, _)) = peers.iter().zip(disks).find(|(_, disk)| *disk == Some(me)) else {
                return Ok(());
            };
            let why = clone_error(*original);
            let text = why.clone();
            _ = unblock_disk(&node, move || Mark::Copy.set(&*disk, &text)).await; // the next start retries
            Err(Error::msg(with_store_name(&node, why)))
        }
    }

    /// Handles a `Hello` that has the id of this node's own disk.
    pub(in crate::server) fn on_hello_of_copy(&mut self, hello: &Hello, cx: &mut Cx) {
        // Only a member that has not taken part yields. If blank disks did, two would wait for each other.
        let yields = self.phase.member().is_some_and(|member| !member.known.has_taken_part);
        if !yields {
            self.send_plain_hello(cx.from(), false, cx);
        }
        if hello.wants_response {
            // This may be a delayed message from the previous process with this directory. Only a response
            // proves that a second copy is running.
            return;
        }
        let why = if yields {
            clone_error(cx.from())
        } else {
            format!(
                "node {} has a copy of this node's directory, and two nodes that share a vote can lose data. Start \
                 one of them with an empty directory",
                short(cx.from())
            )
        };
        self.on_fault(Fault::Halt(why), cx);
    }
}
