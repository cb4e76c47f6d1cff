//! Heartbeats and their responses, which need not wait for a write to the disk.

use super::Replica;
use crate::raft::convert::to_core;
use crate::raft::message::{Body, Packet};
use crate::storage::record::DiskId;

impl Replica {
    /// Returns the packets to send while a write is in progress: a leader's heartbeats, or a follower's
    /// response.
    ///
    /// They bypass the rule that output waits for the disk, so they may only refer to what is already
    /// durable.
    pub(crate) fn heartbeat_during_write(&mut self) -> Vec<(DiskId, Packet)> {
        let term = self.term();
        let last = self.on_disk;
        let (to, body): (Vec<DiskId>, _) = if self.is_leader() {
            // Refer only to the applied position. It is committed, so every later leader has it too.
            let at = self.applied_at();
            self.round += 1;
            let body =
                Body::AppendEntries { after: at, entries: Vec::new(), commit: at.index, round: self.round };
            (self.raft.peers().map(|id| id.get()).collect(), body)
        } else if self.leader_round.term == term && self.raft.log().entries().contains(to_core(last)) {
            // Report the whole durable log, or the leader would conclude that the rest was lost.
            (
                self.leader().into_iter().collect(),
                Body::AppendEntriesResponse { last, round: self.leader_round.number },
            )
        } else {
            // Either no leader was heard in this term, or the write in progress truncates the durable log.
            return Vec::new();
        };
        let packet = Packet { store_id: self.store_id(), from: self.me, term, body };
        to.into_iter().map(|to| (to, packet.clone())).collect()
    }
}
