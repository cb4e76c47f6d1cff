//! Fetches a snapshot for a node whose Raft log is intact, but whose machine's files are missing or outdated.
//!
//! The leader sees nothing wrong with such a node, so the node asks its peers in turn. Any of them can help,
//! and no quorum is needed.

use crate::server::Server;
use crate::server::context::Cx;
use crate::support::logging::warn_throttled;
use devts::{Event, NodeId};
use serde::{Deserialize, Serialize};

const LOG_TARGET: &str = "devts_nodes::store::server::disk_machine::repair";

/// Requests a snapshot that contains the commands up to `index`.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.request-snapshot", codec = "cbor", reply = (), background)]
pub(crate) struct SnapshotRequest {
    index: u64,
}

impl Server {
    pub(super) fn needs_repair(&self) -> bool {
        self.applied() > 0 && !self.has_machine_files()
    }

    pub(super) fn request_repair(&self, peer: Option<NodeId>, cx: &Cx) {
        if !self.needs_repair() || self.transfers.is_receiving() {
            return;
        }
        let text = "the files of the state machine are missing or outdated: they were deleted or put back from a \
                    copy, or `sync` did not make them durable. Requesting a snapshot from the other nodes. If \
                    none has the data, check the path of the files, or restore a backup";
        warn_throttled(cx, LOG_TARGET, "repair", text);
        if let Some(peer) = peer {
            let index = self.map_at(0).map_or(0, |map| map.machine.base().index);
            let node = cx.handle();
            cx.spawn(async move { _ = node.request(peer, SnapshotRequest { index }).await });
        }
    }

    pub(crate) fn on_snapshot_request(&mut self, SnapshotRequest { index }: SnapshotRequest, cx: &mut Cx) {
        if let Some(disk) =
            self.members.disk(cx.from()).filter(|_| self.applied() > 0 && self.files_cover(index))
        {
            self.send_snapshot(disk, cx);
        }
    }
}
