//! Persistence: appends the replica's records to the write-ahead log as group commits.

pub(super) mod early_checkpoints;
mod horizon;
pub(super) mod polled;
pub(super) mod retention;
mod scratch;
pub(super) mod volume;

use super::Server;
use super::common::Common;
use super::context::Cx;
use super::member::Member;
use crate::server::life_cycle::phase::Fault;
use crate::storage::journal::{JournalState, Records, StartedCheckpoint, write};
use crate::support::logging::{log_line, warn_throttled};
use crate::waiters::writers::Writers;
use devts::rt::is_full;
use devts::toolkit::unblock_disk;
use log::Level;
use polled::Polled;
use retention::Limits;
use std::io;
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::disk";

/// The delay before a write is retried on a full disk.
const FULL_RETRY: Duration = Duration::from_secs(1);

/// The result of a write to the journal.
pub(super) type JournalWrite = io::Result<Option<StartedCheckpoint>>;

impl Server {
    /// See [`Member::advance`].
    pub(crate) fn advance(&mut self, cx: &mut Cx) {
        self.as_member(cx, Member::advance);
    }

    fn poll_journal_write(&mut self, cx: &mut Cx) {
        self.as_member(cx, |member, common, cx| {
            let woken_at = member.journal_write.woken_at();
            let Some(written) = member.journal_write.take_output() else { return Ok(()) };
            member.on_written(written, woken_at, common, cx)
        });
    }
}

impl Member {
    /// Processes the replica's output. Records accumulate during a write, and form the next group commit.
    ///
    /// Replication batches the writes of many callers, and under load each completed batch starts the next
    /// one. If it inherited the span of the current turn, that caller's trace would never complete.
    pub(super) fn advance(&mut self, common: &mut Common, cx: &mut Cx) -> Result<(), Fault> {
        devts::traces::untraced(|| {
            self.serve_lagging_followers(common, cx);
            self.send_commands(common, cx);
            self.process_output(common, cx)?;
            common.latencies.observe_commits(&self.replica, cx);
            if self.replica.take_timer_reset() {
                self.timer.note_heard(cx.now());
                self.restart_timer(common, cx);
            }
            self.retain_log(common, cx);
            common.host.advance(self, &mut common.machine, cx)?;
            common.reads.complete_rounds(&self.replica, cx);
            self.review_succession(cx);
            self.publish_new_leader(common, cx);
            self.schedule_next_batch(common, cx);
            Ok(())
        })
    }

    fn process_output(&mut self, common: &mut Common, cx: &mut Cx) -> Result<(), Fault> {
        if self.journal_state == JournalState::Idle
            && (self.replica.has_output() || self.needs_early_checkpoint())
        {
            let limits = common.host.log_limits(common.machine_type, &self.replica);
            self.write_if_needed(&limits, cx);
            self.trim_log(&limits, common);
            self.flush_packets(cx);
        }
        if self.replica.has_effects() {
            self.perform_effects(common, cx)?;
        }
        self.send_due_packets(cx);
        Ok(())
    }

    fn write_if_needed(&mut self, limits: &Limits, cx: &Cx) {
        if !self.replica.has_records() && !self.is_checkpoint_due(limits, cx) {
            return;
        }
        let records = self.replica.begin_write();
        // These records count towards the next checkpoint.
        let state = self.is_checkpoint_due(limits, cx).then(|| self.begin_checkpoint(limits));
        self.journal_state = JournalState::Writing;
        self.volume.on_write(records.encoded.len());
        self.latency.begin(cx.now(), records.encoded.len(), self.replica.extra_time_for_write(&records));
        let journal = self.journal.clone();
        let written = unblock_disk(cx, move || write(&journal, records, state));
        self.journal_write = Polled::start(cx, written, Server::poll_journal_write);
    }

    fn on_written(
        &mut self,
        written: JournalWrite,
        woken_at: Option<Duration>,
        common: &mut Common,
        cx: &mut Cx,
    ) -> Result<(), Fault> {
        match written {
            Ok(Some(checkpoint)) => self.write_checkpoint(checkpoint, cx),
            Ok(None) => {}
            Err(error) if is_full(&error) => {
                self.wait_for_space(&error, common, cx);
                return Ok(());
            }
            Err(error) => return Err(Fault::Disk(error)),
        }
        if self.journal_state == JournalState::Writing {
            let time = self.latency.end(cx); // time spent waiting for free space is not latency
            common.latencies.fsync.record(time);
            // The wait for this turn is not the fault of the disk.
            let time = time.saturating_sub(woken_at.map_or(Duration::ZERO, |at| cx.now().saturating_sub(at)));
            self.replication.on_completed(time);
            // A node that catches up writes far more at once than its peers.
            if common.readiness.has_caught_up() && !self.replica.is_missing_commits() {
                self.health.on_write(time, self.latency.bytes(), cx.now());
            }
        }
        self.journal_state = JournalState::Idle;
        self.measure_volume(common, cx);
        if !std::mem::replace(&mut self.has_joined_store, true) {
            self.announce(common, cx);
        }
        let promises = self.replica.end_write();
        self.send_all(promises, cx);
        self.advance(common, cx)
    }

    /// Retries a write whose records the journal has kept in its buffer.
    fn wait_for_space(&mut self, error: &io::Error, common: &Common, cx: &mut Cx) {
        if !self.is_journal_full() {
            log_line(cx, Level::Error, LOG_TARGET, "the store's disk is full, waiting for free space");
            // This node sends nothing now, so another one will soon be elected. The pending writes may never
            // be committed, so drop their replies.
            self.writers = Writers::default();
        }
        self.journal_state = JournalState::Full;
        self.give_up_retained_log(error, common, cx);
        let delay = cx.sleep(FULL_RETRY);
        let journal = self.journal.clone();
        let retry = unblock_disk(cx, move || write(&journal, Records::default(), None));
        let written = async move {
            delay.await;
            retry.await
        };
        self.journal_write = Polled::start(cx, written, Server::poll_journal_write);
    }

    /// Writes a checkpoint concurrently with further appends, so that it does not hold up the leader's
    /// heartbeats on a slow disk.
    fn write_checkpoint(&mut self, (checkpoint, state): StartedCheckpoint, cx: &Cx) {
        self.writes_checkpoint = true;
        let stored = unblock_disk(cx, move || checkpoint.store_pieces(&state.to_blobs()));
        self.then(cx, stored, |member, common, cx, stored| {
            member.on_checkpoint_written(stored, common, cx);
            Ok(())
        });
    }

    fn on_checkpoint_written(&mut self, stored: Result<(), io::Error>, common: &Common, cx: &Cx) {
        self.writes_checkpoint = false;
        let Err(error) = stored else { return self.retention.on_checkpoint(cx.now()) };
        self.early_checkpoints.on_checkpoint_failed(cx.now());
        let text = format!("cannot write a checkpoint, so the store's journal keeps growing: {error}");
        warn_throttled(cx, LOG_TARGET, "checkpoint", text);
        if is_full(&error) {
            common.machine.scratch.on_disk_full();
            self.give_up_retained_log(error, common, cx);
        }
    }
}
