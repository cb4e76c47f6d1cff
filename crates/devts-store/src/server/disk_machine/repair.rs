//! Fetches a snapshot for a node whose Raft log is intact, but whose machine's files are missing or outdated.
//!
//! The leader sees nothing wrong with such a node, so the node asks its peers in turn. Any of them can help,
//! and no quorum is needed.

use crate::server::Server;
use crate::server::context::Cx;
use crate::support::logging::warn_throttled;
use devts::Event;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::disk_machine::repair";

const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node that no peer helps stays out of elections. It may be the only node with the entries that
/// its peers need before they can help.
const ELECTION_DELAY: Duration = Duration::from_secs(5);

/// Requests a snapshot that contains the commands up to `index`.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.request-snapshot", codec = "cbor", reply = (), background)]
pub(crate) struct SnapshotRequest {
    index: u64,
}

#[derive(Debug)]
pub(super) struct Repair {
    /// Since when the node has been waiting for a transfer to start.
    since: Duration,
    next_request: Duration,
    requests: usize,
}

impl Server {
    pub(super) fn needs_repair(&self) -> bool {
        self.applied() > 0 && !self.has_machine_files()
    }

    /// Returns whether this node leaves elections to others, because as the leader it could not apply commands.
    pub(in crate::server) fn awaits_repair(&self, now: Duration) -> bool {
        self.needs_repair()
            && self.worker.repair.as_ref().is_none_or(|repair| now < repair.since + ELECTION_DELAY)
    }

    pub(super) fn review_repair(&mut self, cx: &mut Cx) {
        if !self.needs_repair() || self.transfers.is_receiving() {
            self.worker.repair = None;
            return;
        }
        let now = cx.now();
        let index = self.map_at(0).map_or(0, |map| map.machine.base().index);
        let peers = self.peers(cx);
        // A random first peer and a delay, so that a transfer which keeps failing is not repeated in a loop.
        let start = || Repair {
            since: now,
            next_request: now + REQUEST_INTERVAL,
            requests: cx.random() as u16 as usize,
        };
        let repair = self.worker.repair.get_or_insert_with(start);
        if now < repair.next_request {
            return;
        }
        repair.next_request = now + REQUEST_INTERVAL;
        repair.requests += 1;
        let text = "the files of the state machine are missing or outdated: they were deleted or put back from a \
                    copy, or `sync` did not make them durable. Requesting a snapshot from the other nodes. If \
                    none has the data, check the path of the files, or restore a backup";
        warn_throttled(cx, LOG_TARGET, "repair", text);
        if let Some(choice) = repair.requests.checked_rem(peers.len()) {
            let (_, peer) = peers[choice];
            let node = cx.handle();
            cx.spawn(async move { _ = node.request(peer.node, SnapshotRequest { index }).await });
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
