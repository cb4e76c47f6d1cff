//! Fetches a snapshot for a node whose Raft log is intact, but whose machine's files are missing or outdated.
//!
//! The leader sees nothing wrong with such a node, so the node asks its peers in turn. Any of them can help,
//! and no quorum is needed.

use super::Worker;
use crate::raft::replica::Replica;
use crate::server::Server;
use crate::server::context::Cx;
use crate::support::logging::warn_throttled;
use devts::{Event, NodeId};
use serde::{Deserialize, Serialize};

const UNUSABLE_FILES: &str = "the files of the state machine are missing or outdated: they were deleted or put back \
    from a copy, or `sync` did not make them durable. Requesting a snapshot from the other nodes. If none has the \
    data, check the path of the files, or restore a backup";

/// Requests a snapshot that contains the commands up to `index`.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.request-snapshot", codec = "cbor", reply = (), background)]
pub(crate) struct SnapshotRequest {
    index: u64,
}

impl Worker {
    pub(super) fn needs_repair(&self, replica: &Replica) -> bool {
        replica.applied() > 0 && !self.has_usable_files(replica)
    }

    pub(super) fn request_repair(&self, replica: &Replica, peer: Option<NodeId>, cx: &Cx) {
        if !self.needs_repair(replica) {
            return;
        }
        // A restore has replaced the files of a trial on purpose.
        if !self.files.is_trial() {
            warn_throttled(cx, "repair", UNUSABLE_FILES);
        }
        if let Some(peer) = peer {
            let index = replica.map().machine.base().index;
            let node = cx.handle();
            cx.spawn(async move { _ = node.request(peer, SnapshotRequest { index }).await });
        }
    }
}

impl Server {
    pub(crate) fn on_snapshot_request(&mut self, SnapshotRequest { index }: SnapshotRequest, cx: &mut Cx) {
        if let Some(member) = self.phase.member_mut()
            && let Some(disk) = member.known.members.disk(cx.from())
            && member.replica.applied() > 0
            && self.common.host.has_image_up_to(&member.replica, index)
        {
            member.send_snapshot(disk, &mut self.common, cx);
        }
    }
}
