//! Sends the replica's packets, also while it writes.

use super::context::Cx;
use super::health::duties::Duty;
use super::member::Member;
use crate::raft::message::Packet;
use crate::raft::replica::Packets;
use crate::storage::record::DiskId;
use crate::support::logging::warn_throttled;
use devts::errors::SendError;

impl Member {
    /// Returns whether a leader sends new entries now, instead of gathering them for its next write.
    pub(super) fn should_replicate(&mut self, cx: &Cx) -> bool {
        if self.persistence.is_idle() {
            return true;
        }
        let now = cx.now();
        self.may(Duty::Replicate, now)
            && !self.leadership.holds_back_entries(now)
            && self.persistence.should_overlap(cx)
    }

    /// Sends the packets that need not wait any longer.
    pub(super) fn send_due_packets(&mut self, cx: &mut Cx) {
        if !self.replica.has_packets() || !self.may(Duty::Replicate, cx.now()) {
            return;
        }
        if !self.replica.has_unsent_entries() || self.should_replicate(cx) {
            self.flush_packets(cx);
        }
    }

    /// Sends all packets that are safe to send.
    pub(super) fn flush_packets(&mut self, cx: &mut Cx) {
        if self.replica.has_unsent_entries() {
            self.persistence.on_entries_sent(cx.now());
        }
        let packets = self.replica.take_packets();
        self.send_all(packets, cx);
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
