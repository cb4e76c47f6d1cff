//! Passes committed commands to a disk machine, syncs it, and wakes the callers that wait for it.

use super::Worker;
use super::space::FullDisk;
use crate::disk_machine::backlog::Backlog;
use crate::disk_machine::engine::{AppliedBatch, Engine, NoSpace};
use crate::error::invalid;
use crate::machine::events::collector::Collected;
use crate::machine::running::RunningMachine;
use crate::raft::replica::{Applied, Effect, Replica};
use crate::rules::files::next_base;
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::life_cycle::phase::Fault;
use crate::server::member::Member;
use crate::storage::encoded::BaseState;
use crate::storage::record::Position;
use crate::support::logging::log_line;
use log::Level;
use std::iter::zip;
use std::time::Duration;

/// The machine is synced after this time, which bounds the work of a restart. No command is applied during a
/// sync, and the Raft log has made the commands durable already, so syncs should be rare.
const SYNC_INTERVAL: Duration = Duration::from_secs(10);
/// The interval in the test kit, and on a nearly full volume, where a storage engine may reuse freed space
/// only after a sync.
const SHORT_SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// The machine is also synced after commands of this size, because they stay in memory until then.
const SYNC_BYTES: usize = 8 << 20;
/// It is also synced after this many batches, because the files of a storage engine grow with each
/// transaction until then. A sync delays the callers of about one batch, which is too few to raise the 99th
/// percentile.
const SYNC_BATCHES: usize = 1000;
/// How long, and up to which size, a busy follower collects commands for one batch.
const GATHERING: Duration = Duration::from_millis(10);
const GATHERED_BYTES: usize = 512 << 10;
/// The delay before a batch is retried on a full disk.
const FULL_RETRY: Duration = Duration::from_secs(1);

impl Worker {
    /// Queues an entry that the replica has applied, if it is a command.
    pub(in crate::server) fn enqueue(&mut self, applied: &Applied, now: Duration) {
        if let Effect::Command(payload) = &applied.effect {
            self.backlog.push(applied.position, payload.clone(), now);
        }
    }

    /// Called when the disk was replaced. The indexes that callers wait for belong to the previous history.
    pub(in crate::server) fn forget_history(&mut self) {
        self.is_verified = false;
        self.sampler.cancel();
        self.waiters.fail_all(&invalid::RESTORING);
    }

    /// Starts over with the commands in the replica's map.
    pub(in crate::server) fn rebuild_backlog(&mut self, replica: &Replica, now: Duration) {
        self.initial_base = replica.map().machine.base().index;
        self.backlog = Backlog::default();
        for command in replica.map().machine.commands() {
            let (index, payload) = command.expect("the commands of a disk machine are in memory");
            // The map has no terms. One that is too low only delays the resending of lost commands.
            self.backlog.push(Position { term: 0, index }, payload, now);
        }
    }

    /// Returns the position of the first command that the machine has yet to apply.
    pub(in crate::server) fn next_command(&self) -> Option<Position> {
        self.backlog.first()
    }

    /// Acts on the progress of the machine, and gives it more work if it is idle.
    pub(in crate::server) fn advance(
        &mut self,
        member: &mut Member,
        machine: &mut RunningMachine,
        cx: &Cx,
    ) -> Result<(), Fault> {
        // The image may be older than unverified files, so they must not be verified and read meanwhile.
        if self.installing.is_set() && !self.is_verified {
            return Ok(());
        }
        let replica = &mut member.replica;
        self.verify_files(replica)?;
        if !self.has_usable_files(replica) {
            return Ok(());
        }
        let stored = &replica.map().machine;
        if let Some(index) = next_base(self.files.synced, replica.founder(), stored) {
            replica.replace_base(BaseState { index, ..stored.base().clone() });
        }
        let applied = self.files.applied;
        self.backlog.remove_until(applied.index);
        let end_of_backup = self.end_of_pending_backup(replica, &machine.announcer);
        if self.is_verified && end_of_backup.is_none() {
            machine.announcer.catch_up_to(applied.index); // before any barrier that includes a snapshot
        }
        self.wake_waiters(member);
        let replica = &member.replica;
        machine.set_time(applied.time);
        let is_paused = self.full_disk.as_ref().is_some_and(|full| cx.now() < full.retry_at);
        if self.jobs.is_idle() && !is_paused && !self.is_gathering(replica, machine, cx) {
            self.start_next_job(end_of_backup, machine, cx);
        }
        Ok(())
    }

    /// Returns whether a follower on which no caller waits should let its next batch grow. A batch costs a
    /// transaction, whatever its size.
    ///
    /// The follower waits only while its log has unapplied entries, whose commit triggers another turn. The
    /// last commands of a burst are therefore not delayed.
    fn is_gathering(&self, replica: &Replica, machine: &RunningMachine, cx: &Cx) -> bool {
        let expects_more = !replica.is_leader() && replica.applied() < replica.last().index;
        let is_awaited = || !machine.callers.is_idle() || self.is_backlog_awaited();
        let is_small = self.backlog.first().is_some() && self.backlog.bytes() < GATHERED_BYTES;
        expects_more && is_small && !is_awaited() && self.backlog.lag(cx.now()) < GATHERING
    }

    fn start_next_job(&mut self, end_of_backup: Option<u64>, machine: &RunningMachine, cx: &Cx) {
        if self.must_measure_files() {
            self.measure_files(cx);
        } else if self.may_sync() && self.is_sync_due(cx) {
            self.sync(cx);
        } else if self.should_start_subscribers(&machine.announcer) {
            self.start_subscribers(cx);
        } else if self.backlog.first().is_some() {
            self.start_batch(end_of_backup, machine, cx);
        } else {
            self.full_disk = None; // a snapshot may have replaced the commands that did not fit
            if self.is_verified {
                self.sample_if_idle(cx);
            }
        }
    }

    /// A failed sync would stop the node, so none is attempted on a disk that is known to be full.
    pub(super) fn may_sync(&self) -> bool {
        self.files.synced != self.files.applied && self.full_disk.is_none()
    }

    pub(super) fn sync(&mut self, cx: &Cx) {
        self.jobs.run(cx, Engine::sync, |server, cx, ()| {
            let worker = server.common.host.worker();
            worker.unsynced_bytes = 0;
            worker.unsynced_batches = 0;
            worker.synced_at = Some(cx.now());
        });
    }

    fn is_sync_due(&self, cx: &Cx) -> bool {
        let (interval, max_bytes) = match &self.near_reserve {
            Some(near) => (SHORT_SYNC_INTERVAL, near.sync_bytes),
            None if self.is_under_test => (SHORT_SYNC_INTERVAL, SYNC_BYTES),
            None => (SYNC_INTERVAL, SYNC_BYTES),
        };
        self.unsynced_bytes >= max_bytes
            || self.unsynced_batches >= SYNC_BATCHES
            || self.synced_at.is_none_or(|at| cx.now() >= at + interval)
    }

    fn start_batch(&mut self, end_of_backup: Option<u64>, machine: &RunningMachine, cx: &Cx) {
        self.starts.is_batch_next = false;
        let mut batch = self.backlog.batch();
        if let Some(end) = end_of_backup {
            // The events of this batch are discarded, because the restore has not been reported yet. Commands
            // from after the restore must therefore wait for the next batch.
            batch.retain(|(index, _)| *index < end);
        }
        let commands = batch.len();
        let period = self.sampler.next_period(cx.now());
        let triage = machine.triage.clone();
        let collector = machine.announcer.collector();
        let apply = move |engine: &mut Engine| {
            let applied = engine.apply(&batch, period, &triage, collector.as_ref())?;
            Ok((applied, collector.map(|collector| collector.take())))
        };
        let started = cx.now();
        self.jobs.run(cx, apply, move |server, cx, (applied, events)| {
            server.on_batch_applied(applied, events, cx);
            server.common.record_work(commands, cx.now() - started);
        });
    }
}

impl Server {
    fn on_batch_applied(
        &mut self,
        applied: Result<AppliedBatch, NoSpace>,
        events: Option<Collected>,
        cx: &Cx,
    ) {
        let worker = self.common.host.worker();
        match applied {
            Ok(AppliedBatch { ids, replies, bytes, starts_period }) => {
                worker.full_disk = None;
                worker.unsynced_bytes += bytes;
                worker.unsynced_batches += 1;
                worker.sample_after_batch(bytes, starts_period, cx);
                self.common.machine.announcer.on_applied(worker.files.applied.index, events, cx);
                let callers = &mut self.common.machine.callers;
                if callers.awaits_replies() {
                    zip(ids, replies).for_each(|(id, reply)| callers.on_applied(id, reply));
                }
            }
            Err(NoSpace { why, command }) => {
                worker.sampler.on_disk_full(cx);
                if worker.full_disk.replace(FullDisk { retry_at: cx.now() + FULL_RETRY, command }).is_none() {
                    let text = format!("the state machine's disk is full, waiting for free space: {why}");
                    log_line(cx, Level::Error, text);
                }
                if let Some(member) = self.phase.member_mut() {
                    member.give_up_retained_log(why, &self.common, cx);
                }
            }
        }
    }
}
