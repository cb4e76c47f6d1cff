//! The inputs that drive Raft: timer ticks, and messages from peers.

use super::Server;
use super::context::Cx;
use crate::machine::replay::DecodedMachine;
use crate::raft::message::Packet;

impl Server {
    pub(crate) fn tick(&mut self, cx: &mut Cx) {
        self.latency.observe(cx.now());
        self.lateness.on_tick(cx.now());
        if cx.now() >= self.timer.deadline() {
            self.restart_timer(cx);
            self.on_timeout(cx);
        }
        if self.journal.get().is_some() {
            self.review_membership(cx);
        }
        if self.members.take_newcomer() {
            self.poll_peers(cx); // poll now, because commands are held until the new peer has responded
        }
        self.machine.tick(self.machine_applied_at(), cx.now());
        self.review_disk_machine(cx);
        self.maintain_scratch(cx);
        self.advance(cx);
        self.heartbeat_during_write(cx);
        self.publish_readiness(cx);
        self.review_progress(cx);
        self.review_replacement(cx);
        self.save_notes(cx);
    }

    /// Handles a Raft message. If it is a snapshot, `loaded` has its decoded state machine, which is taken
    /// only if the snapshot is installed.
    pub(crate) fn receive(&mut self, packet: Packet, loaded: &mut Option<DecodedMachine>, cx: &mut Cx) {
        if self.replica.as_ref().is_none_or(|replica| replica.store_id() != packet.store_id) {
            return;
        }
        let Some(packet) = self.throttle(packet, cx) else { return };
        let Some((packet, replica)) = self.admit(packet).zip(self.replica.as_mut()) else { return };
        if self.journal.is_full() && replica.is_droppable(&packet) {
            return; // the entries would pile up in memory
        }
        match replica.receive(packet) {
            Ok(None) => {}
            Ok(Some(old)) => {
                if let Err(why) = self.install_snapshot(old, loaded, cx) {
                    return self.halt(why, cx);
                }
            }
            Err(conflict) => return self.halt_on_conflict(conflict, cx),
        }
        self.advance(cx);
        self.campaign_if_leader_is_demoted(cx);
    }
}
