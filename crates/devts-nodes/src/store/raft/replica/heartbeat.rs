//! Heartbeats and their responses, which need not wait for a write to the disk.

use super::Replica;
use crate::store::raft::convert::to_core;
use crate::store::raft::message::{Body, Packet};
use crate::store::storage::record::DiskId;

impl Replica {
    /// A heartbeat of the leader, or the answer to one. The first names only what this replica has applied: that is in the log of each later leader.
    /// The answer names all that the disk has. With less the leader would take the rest for lost. While the disk is to replace its end, there is none.
    pub(crate) fn heartbeat_during_write(&mut self) -> Vec<(DiskId, Packet)> {
        let (term, last) = (self.term(), self.on_disk);
        let (to, body): (Vec<DiskId>, _) = if self.is_leader() {
            let at = self.applied_at();
            self.round += 1;
            let body = Body::Append { after: at, entries: Vec::new(), commit: at.index, round: self.round };
            (self.raft.peers().map(|id| id.get()).collect(), body)
        } else if self.heard.term == term && self.raft.log().entries().contains(to_core(last)) {
            (self.leader().into_iter().collect(), Body::Appended { last, round: self.heard.number })
        } else {
            return Vec::new();
        };
        let packet = Packet { store_id: self.store_id(), from: self.me, term, body };
        to.into_iter().map(|to| (to, packet.clone())).collect()
    }
}
