//! Performs the effects of the replica's output: sends its packets, and applies committed entries.

use super::common::Common;
use super::context::Cx;
use super::machine::upgrades::establish;
use super::member::Member;
use super::phase::Fault;
use crate::raft::message::Packet;
use crate::raft::replica::Effects;
use crate::storage::record::DiskId;
use crate::support::logging::{log_line, warn_throttled};
use devts::errors::SendError;
use log::Level;
use std::ops::ControlFlow;
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::apply";

/// The maximum size of the entries that one turn applies. After a restart there can be millions of entries.
const TURN_BYTES: usize = 8 << 20;
/// The minimum size that an entry is charged against that budget.
const MIN_ENTRY_BYTES: usize = 4 << 10;
/// The shortest [slice](super::slices) for applying entries.
const TURN_TIME: Duration = Duration::from_millis(20);

impl Member {
    /// Sends the packets and applies the entries. Returns `Break` if the turn's budget is used up, after
    /// scheduling another turn.
    pub(super) fn perform(
        &mut self,
        effects: Effects,
        common: &mut Common,
        cx: &mut Cx,
    ) -> Result<ControlFlow<()>, Fault> {
        self.reports.persisted(effects.progress, effects.tail);
        // Any packet counts, to be safe: it may carry a vote or an acknowledgement that a peer relies on.
        self.known.has_taken_part |= !effects.packets.is_empty() || self.replica.is_leader();
        for (to, packet) in effects.packets {
            self.send(to, packet, cx);
        }
        for disk in effects.lost_data {
            let text = format!(
                "the disk of {} has lost writes that it had acknowledged; sending them again. It was either \
                 restored from an old copy, or does not honor fsync. Find the cause: if two disks do this at \
                 the same time, committed data can be lost",
                self.known.members.name(disk)
            );
            log_line(cx, Level::Warn, LOG_TARGET, text);
            self.report_rollback(disk, cx);
        }
        self.apply(effects.commit, common, cx)?;
        effects.snapshots.into_iter().for_each(|to| self.send_snapshot(to, common, cx));
        if self.replica.applied() < effects.commit {
            self.apply_later(cx);
            return Ok(ControlFlow::Break(()));
        }
        Ok(ControlFlow::Continue(()))
    }

    fn apply_later(&mut self, cx: &Cx) {
        if !self.applying.is_paused() {
            self.applying.pause(cx.now());
            self.then(cx, async {}, |member, common, cx, ()| {
                member.applying.resume(member.replica.applied() < member.replica.committed());
                member.advance(common, cx)
            });
        }
    }

    /// Applies entries up to `commit`, and notifies the observers.
    fn apply(&mut self, commit: u64, common: &mut Common, cx: &Cx) -> Result<(), Fault> {
        if self.replica.applied() < commit && !self.applying.is_paused() {
            let before = self.replica.applied_at();
            self.apply_entries(commit, common, cx)?;
            self.announce_commit(before, cx);
        }
        common.machine.notify_observers_at(self.replica.applied(), cx);
        Ok(())
    }

    /// Applies entries up to `commit`, within the budget of one turn.
    fn apply_entries(&mut self, commit: u64, common: &mut Common, cx: &Cx) -> Result<(), Fault> {
        let replica = &mut self.replica;
        let started = cx.now();
        let slice = self.applying.begin(TURN_TIME, started);
        let last_command = replica.map().machine.last();
        let mut bytes = 0;
        let mut count = 0_usize;
        while bytes < TURN_BYTES
            && let Some(applied) = replica.apply_next(commit)
        {
            establish(&mut self.known.vocabulary, &applied.effect, &common.machine);
            common.host.apply(&applied, replica, &mut common.machine, started, cx)?;
            bytes += applied.len.max(MIN_ENTRY_BYTES);
            self.writers.respond(&applied);
            common.watchers.applied(&applied);
            count += 1;
            // Reading the clock after each entry would cost as much as a cheap command.
            if count.is_power_of_two() && replica.applied() < commit && cx.now() >= slice.end {
                break;
            }
        }
        if common.host.applies_in_turns() && replica.map().machine.last() > last_command {
            common.machine.callers.on_machine_delayed(slice.pause);
            common.record_work(count, cx.now() - started);
        }
        Ok(())
    }

    /// Sends a packet on a best-effort basis. Raft retransmits lost messages.
    pub(super) fn send(&mut self, to: DiskId, packet: Packet, cx: &mut Cx) {
        self.transit.on_sent(&packet);
        if let Some(node) = self.known.members.node(to)
            && let Err(SendError::TooLarge { len, max, .. }) = cx.send(node, packet)
        {
            let text = format!(
                "{} cannot catch up: the snapshot has {len} bytes, but a message is limited to {max}",
                self.known.members.name(to)
            );
            warn_throttled(cx, LOG_TARGET, "large state", text);
        }
    }
}
