//! Performs the effects of the replica's output: applies committed entries, and repairs followers.

use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::health::duties::Duty;
use crate::server::life_cycle::phase::Fault;
use crate::server::member::Member;
use crate::server::proposals::upgrades::establish;
use crate::support::logging::log_line;
use devts::__private::as_part_of_turn;
use log::Level;
use std::time::Duration;

/// The maximum size of the entries that one turn applies. After a restart there can be millions of entries.
const TURN_BYTES: usize = 8 << 20;
/// The minimum size that an entry is charged against that budget.
const MIN_ENTRY_BYTES: usize = 4 << 10;
/// The shortest [slice](super::slices) for applying entries.
const TURN_TIME: Duration = Duration::from_millis(20);

impl Member {
    /// Performs the effects that are due. Schedules another turn if the budget of this one is used up.
    pub(in crate::server) fn perform_effects(
        &mut self,
        common: &mut Common,
        cx: &mut Cx,
    ) -> Result<(), Fault> {
        let effects = self.replica.take_effects();
        self.peers.on_persisted(effects.progress, effects.tail);
        for disk in effects.lost_data {
            let text = format!(
                "the disk of {} has lost writes that it had acknowledged; sending them again. It was either \
                 restored from an old copy, or does not honor fsync. Find the cause: if two disks do this at \
                 the same time, committed data can be lost",
                self.known.members.name(disk)
            );
            log_line(cx, Level::Warn, text);
            self.report_rollback(disk, cx);
        }
        self.apply(effects.commit, common, cx)?;
        for follower in effects.snapshots {
            // A follower that gets none is noticed again at its next response.
            if self.may(Duty::Replicate, cx.now()) {
                self.send_snapshot(follower, common, cx);
            }
        }
        if self.replica.applied() < effects.commit {
            self.apply_later(cx);
        }
        Ok(())
    }

    fn apply_later(&mut self, cx: &Cx) {
        if !self.applying.is_paused() {
            self.applying.pause(cx.now());
            self.then(cx, async {}, |member, common, cx, ()| {
                member.applying.resume(member.replica.applied() < member.replica.durable_commit());
                member.advance(common, cx)
            });
        }
    }

    /// Applies entries up to `commit`, and notifies the observers.
    fn apply(&mut self, commit: u64, common: &mut Common, cx: &Cx) -> Result<(), Fault> {
        if self.replica.applied() < commit && !self.applying.is_paused() {
            if common.host.applies_in_turns() {
                as_part_of_turn(cx, "Machine::apply", || self.apply_entries(commit, common, cx))?;
            } else {
                self.apply_entries(commit, common, cx)?;
            }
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
            if self.proposals.on_applied(&applied) == Some(cx.id()) {
                self.replication.batcher.on_reply(|| replica.unsent().0);
            }
            common.watchers.applied(&applied);
            count += 1;
            // Reading the clock after each entry would cost as much as a cheap command.
            if count.is_power_of_two() && replica.applied() < commit && cx.now() >= slice.end {
                break;
            }
        }
        if common.host.applies_in_turns() && replica.map().machine.last() > last_command {
            common.machine.callers.on_machine_delayed(slice.pause);
            let ended = cx.now();
            common.record_work(count, ended - started);
            self.health.on_turn_applied(started..ended);
        }
        Ok(())
    }
}
