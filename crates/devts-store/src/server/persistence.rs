//! Persistence: appends the replica's records to the write-ahead log as group commits.

use super::Server;
use super::common::Common;
use super::context::Cx;
use super::member::Member;
use super::phase::Fault;
use super::polled::Polled;
use crate::raft::replica::Effects;
use crate::storage::journal::{JournalState, Records, StartedCheckpoint, write};
use crate::support::logging::{log_line, warn_throttled};
use crate::waiters::writers::Writers;
use devts::rt::is_full;
use devts::toolkit::unblock_disk;
use futures_util::FutureExt;
use log::Level;
use std::io;
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::disk";

/// The delay before a write is retried on a full disk.
const FULL_RETRY: Duration = Duration::from_secs(1);

/// The result of a write to the journal, and the effects that have waited for it.
pub(super) struct JournalWrite {
    result: io::Result<Option<StartedCheckpoint>>,
    effects: Effects,
}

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
    /// Processes the replica's output, unless a write is in progress. Output accumulates during a write, and
    /// is then persisted as one group commit.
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
            common.readers.respond(&self.replica, cx.now());
            self.review_succession(cx);
            self.publish_new_leader(common, cx);
            self.schedule_next_batch(common, cx);
            Ok(())
        })
    }

    fn process_output(&mut self, common: &mut Common, cx: &mut Cx) -> Result<(), Fault> {
        while self.journal_state == JournalState::Idle
            && (self.replica.has_output() || self.needs_early_checkpoint())
        {
            let output = self.replica.take_output();
            let state = self.compact_log(common);
            if output.records.is_empty() && state.is_none() {
                if self.perform(output.after_write, common, cx)?.is_break() {
                    break;
                }
                continue;
            }
            self.journal_state = JournalState::Writing;
            self.volume.on_write(output.records.encoded.len());
            self.latency.begin(cx.now(), self.replica.extra_time_for_write(&output.records));
            let journal = self.journal.clone();
            let written = unblock_disk(cx, move || write(&journal, output.records, state));
            self.await_write(written, output.after_write, cx);
            _ = self.perform(output.during_write, common, cx)?; // the write ends this loop anyway
        }
        Ok(())
    }

    /// Starts a journal write. `effects` are performed only once the records are durable.
    fn await_write(
        &mut self,
        write: impl Future<Output = io::Result<Option<StartedCheckpoint>>> + Send + 'static,
        effects: Effects,
        cx: &Cx,
    ) {
        let written = write.map(|result| JournalWrite { result, effects });
        self.journal_write = Polled::start(cx, written, Server::poll_journal_write);
    }

    fn on_written(
        &mut self,
        written: JournalWrite,
        woken_at: Option<Duration>,
        common: &mut Common,
        cx: &mut Cx,
    ) -> Result<(), Fault> {
        let JournalWrite { result, effects } = written;
        match result {
            Ok(Some(checkpoint)) => self.write_checkpoint(checkpoint, cx),
            Ok(None) => {}
            Err(error) if is_full(&error) => {
                self.wait_for_space(&error, effects, common, cx);
                return Ok(());
            }
            Err(error) => return Err(Fault::Disk(error)),
        }
        if self.journal_state == JournalState::Writing {
            let time = self.latency.end(cx); // time spent waiting for free space is not latency
            common.latencies.fsync.record(time);
            // A node that catches up writes far more at once than its peers.
            if common.readiness.has_caught_up() && !self.replica.is_missing_commits() {
                // The wait for this turn is not the fault of the disk.
                let waited = woken_at.map_or(Duration::ZERO, |at| cx.now().saturating_sub(at));
                self.judge.on_write(time.saturating_sub(waited));
            }
        }
        self.journal_state = JournalState::Idle;
        self.measure_volume(common, cx);
        if !std::mem::replace(&mut self.has_joined_store, true) {
            self.announce(common, cx);
        }
        if self.perform(effects, common, cx)?.is_continue() {
            self.advance(common, cx)?;
        }
        Ok(())
    }

    /// Retries a write whose records the journal has kept in its buffer.
    fn wait_for_space(&mut self, error: &io::Error, effects: Effects, common: &Common, cx: &mut Cx) {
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
        self.await_write(written, effects, cx);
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
        self.volume.on_checkpoint_failed(cx.now());
        let text = format!("cannot write a checkpoint, so the store's journal keeps growing: {error}");
        warn_throttled(cx, LOG_TARGET, "checkpoint", text);
        if is_full(&error) {
            common.machine.scratch.on_disk_full();
            self.give_up_retained_log(error, common, cx);
        }
    }
}
