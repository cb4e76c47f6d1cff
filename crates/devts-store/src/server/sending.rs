//! Sends the replica's packets and notices, also while it writes.

use super::common::Common;
use super::context::Cx;
use super::health::duties::Duty;
use super::member::Member;
use crate::batching::Outgoing;
use crate::raft::message::Packet;
use crate::raft::replica::Packets;
use crate::storage::record::DiskId;
use crate::support::logging::warn_throttled;
use devts::errors::SendError;
use std::time::Duration;

impl Member {
    /// Returns whether a leader sends new entries now, instead of gathering them for its next batch.
    pub(super) fn is_batch_due(&mut self, common: &mut Common, now: Duration, cx: &Cx) -> bool {
        let may_send = self.persistence.is_idle()
            || self.may(Duty::Replicate, now) && !self.leadership.holds_back_entries(now);
        may_send && common.batch_timer.is_due(self.replication.next_batch(&self.replica, now), cx)
    }

    /// Sends what need not wait any longer. That includes the unsent entries only if `has_batch`.
    pub(super) fn send_output(&mut self, has_batch: bool, common: &mut Common, now: Duration, cx: &mut Cx) {
        let may_send = self.may(Duty::Replicate, now);
        if has_batch || !(may_send && self.replica.has_unsent_entries() && self.replication.is_quick()) {
            self.proposals.respond_to_batches();
        }
        if !may_send {
            return;
        }
        let Outgoing { packets, notices } = self.replication.take(&mut self.replica, has_batch, now);
        self.send_all(packets, cx);
        for (to, notice) in notices {
            self.known.members.node(to).inspect(|node| _ = cx.send(*node, notice));
        }
        // What is overdue waits for a write, whose turn follows anyway.
        if let Some(deadline) = self.replication.deadline(&self.replica).filter(|deadline| *deadline > now) {
            common.batch_timer.set(deadline, cx);
        }
    }

    /// Keeps a follower's responses flowing during a slow write. Otherwise slow disks would cause one
    /// election after another.
    pub(super) fn respond_during_write(&mut self, cx: &mut Cx) {
        if self.persistence.is_response_due(cx.now())
            && let Some((leader, response)) = self.replica.response_during_write()
        {
            self.send(leader, response, cx);
        }
    }

    pub(super) fn send_all(&mut self, packets: Packets, cx: &mut Cx) {
        // Any packet counts, to be safe: it may carry a vote or an acknowledgement that a peer relies on.
        self.known.has_taken_part |= !packets.is_empty() || self.replica.is_leader();
        for (to, packet) in packets {
            self.send(to, packet, cx);
        }
    }

    /// Sends a packet on a best-effort basis. Raft retransmits lost messages.
    pub(super) fn send(&mut self, to: DiskId, packet: Packet, cx: &mut Cx) {
        self.leadership.on_sent(&packet);
        if let Some(node) = self.known.members.node(to)
            && let Err(SendError::TooLarge { len, max, .. }) = cx.send(node, packet)
        {
            let text = format!(
                "{} cannot catch up: the snapshot has {len} bytes, but a message is limited to {max}",
                self.known.members.name(to)
            );
            warn_throttled(cx, "large state", text);
        }
    }
}
