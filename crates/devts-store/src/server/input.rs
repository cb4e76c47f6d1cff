//! The inputs that drive Raft: timer ticks, and messages from peers.

use super::Server;
use super::common::Common;
use super::context::Cx;
use super::life_cycle::phase::Fault;
use super::member::Member;
use crate::machine::replay::DecodedMachine;
use crate::raft::message::{Body, Notice, Packet};

impl Server {
    pub(crate) fn tick(&mut self, cx: &mut Cx) {
        self.common.lateness.on_tick(cx.now());
        if let Some(member) = self.phase.member_mut() {
            member.persistence.on_tick(cx.now());
            member.proposals.on_tick();
            member.check_timer(&self.common, cx);
            member.review_health(&mut self.common, cx);
            member.abdicate_if_unwell(&self.common, cx);
            member.poll_health(cx);
            member.log_new_leader(cx);
            member.measure_volume(&self.common, cx);
            member.review_supplies(&self.common, cx.now());
            member.persistence.review_horizon(&member.replica);
        }
        self.review_down_store(cx);
        self.review_disk_errors(cx);
        self.track_interruption(cx);
        self.review_membership(cx);
        let is_starting = !self.common.readiness.has_caught_up();
        if self.phase.known_mut().members.take_newcomer() || (is_starting && self.must_request_clocks(cx)) {
            self.poll_peers(cx); // poll now, because commands are held until the new peer has responded
        }
        self.observe_time(cx);
        self.review_machine(cx);
        self.review_reads(cx);
        self.review_subscribers(cx);
        self.as_member(cx, |member, common, cx| {
            member.maintain_scratch(common, cx)?;
            member.advance(common, cx)?;
            member.respond_during_write(cx);
            Ok(())
        });
        self.publish_readiness(cx);
        self.publish_leader(cx);
        if let Some(member) = self.phase.member_mut() {
            member.review_progress(&self.common, cx);
            member.review_stored_sample(&self.common, cx);
            self.common.note_writer.look_for_other_store(cx);
            self.common.note_writer.save_if_due(member, &self.common.directory, cx);
        }
        self.review_triage(cx);
        self.review_replacement(cx);
    }

    /// Times out the local callers, and lets the host do its periodic work.
    fn review_machine(&mut self, cx: &mut Cx) {
        self.review_calls(cx);
        let Common { machine, host, replacement, .. } = &mut self.common;
        if let Err(fault) = host.review(self.phase.member(), machine, replacement, cx) {
            self.on_fault(fault, cx);
        }
    }

    pub(crate) fn on_packet(&mut self, packet: Packet, cx: &mut Cx) {
        self.as_member(cx, |member, common, cx| member.receive(packet, &mut None, common, cx));
    }

    pub(crate) fn on_notice(&mut self, notice: Notice, cx: &mut Cx) {
        self.as_member(cx, |member, common, cx| {
            member.replica.on_notice(notice);
            member.advance(common, cx)
        });
    }
}

impl Member {
    /// Handles a Raft message. If it is a snapshot, `loaded` has its decoded state machine, which is taken
    /// only if the snapshot is installed.
    pub(super) fn receive(
        &mut self,
        packet: Packet,
        loaded: &mut Option<DecodedMachine>,
        common: &mut Common,
        cx: &mut Cx,
    ) -> Result<(), Fault> {
        if self.replica.store_id() != packet.store_id {
            return Ok(());
        }
        if matches!(packet.body, Body::AppendEntries { .. }) && packet.term >= self.replica.term() {
            self.leadership.on_contact(packet.term, cx.now());
        }
        let throttled = common.host.throttle(packet, &self.replica, cx);
        let Some(packet) = throttled.and_then(|packet| self.admit(packet)) else { return Ok(()) };
        if self.persistence.is_full() && self.replica.is_droppable(&packet) {
            return Ok(()); // the entries would pile up in memory
        }
        if let Some(old) = self.replica.receive(packet).map_err(|conflict| self.conflict_fault(conflict))? {
            self.install_snapshot(old, loaded, common, cx)?;
        }
        self.advance(common, cx)?;
        self.campaign_if_leader_is_demoted(common, cx);
        Ok(())
    }
}
