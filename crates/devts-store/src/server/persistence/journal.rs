//! Appends the replica's records to the journal as group commits.

use super::limits::Limits;
use super::polled::Polled;
use super::{JournalState, Persistence};
use crate::raft::replica::Replica;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::life_cycle::phase::Fault;
use crate::server::member::Member;
use crate::storage::journal::{Records, StartedCheckpoint, write};
use crate::support::logging::log_line;
use devts::Cluster;
use devts::rt::is_full;
use devts::toolkit::unblock_disk;
use log::Level;
use std::io;
use std::time::Duration;

/// The delay before a write is retried on a full disk.
const FULL_RETRY: Duration = Duration::from_secs(1);
/// How often the last turn checks whether a write has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The result of a write to the journal.
pub(super) type JournalWrite = io::Result<Option<StartedCheckpoint>>;

/// How long a write has taken.
struct WriteTime {
    total: Duration,
    /// The same without the wait for the turn that has taken the result, which is not the fault of the disk.
    of_disk: Duration,
    bytes: usize,
}

impl Persistence {
    /// Returns whether a write could start, and there may be a reason for one.
    pub(in crate::server) fn is_ready_for(&self, replica: &Replica) -> bool {
        self.is_idle() && (replica.has_output() || self.checkpoints.is_needed_early(&self.volume, replica))
    }

    /// Starts a write if the replica has records or a checkpoint is due. The journal must be idle.
    pub(in crate::server) fn write_if_needed(&mut self, replica: &mut Replica, limits: &Limits, cx: &Cx) {
        let is_checkpoint_due =
            |replica: &Replica| self.checkpoints.is_due(limits, &self.volume, replica, cx);
        if !replica.has_records() && !is_checkpoint_due(replica) {
            return;
        }
        let records = replica.begin_write();
        // These records count towards the next checkpoint.
        let state = is_checkpoint_due(replica).then(|| {
            self.checkpoints.begin(replica);
            replica.checkpoint(self.retention.next_after(limits, replica))
        });
        self.state = JournalState::Writing;
        self.volume.on_write(records.encoded.len());
        self.latency.begin(cx.now(), records.encoded.len(), replica.extra_time_for_write(&records));
        let journal = self.journal.clone();
        let written = unblock_disk(cx, move || write(&journal, records, state));
        self.write = Polled::start(cx, written, poll_write);
    }

    /// Waits for the write in progress. The last turn of a node needs this, because no later one takes the
    /// result. After an error, nothing more may be written.
    pub(in crate::server) async fn finish_write_in_turn(&mut self, node: &Cluster) -> io::Result<()> {
        while !self.is_idle() {
            match self.write.take_output() {
                Some(written) => self.state = written.map(|_| JournalState::Idle)?,
                None if self.write.is_running() => node.sleep(POLL_INTERVAL).await,
                None => return Err(io::Error::other("an earlier write to the journal has failed")),
            }
        }
        Ok(())
    }

    /// Makes the journal idle after a successful write. Returns `None` if that write has waited for free
    /// space, because that time is not latency.
    fn finish_write(&mut self, woken_at: Option<Duration>, cx: &Cx) -> Option<WriteTime> {
        if std::mem::replace(&mut self.state, JournalState::Idle) == JournalState::Full {
            return None;
        }
        let total = self.latency.end(cx);
        let of_disk = total.saturating_sub(woken_at.map_or(Duration::ZERO, |at| cx.now().saturating_sub(at)));
        Some(WriteTime { total, of_disk, bytes: self.latency.bytes() })
    }

    /// Retries a write whose records the journal has kept in its buffer.
    fn wait_for_space(&mut self, cx: &Cx) {
        self.state = JournalState::Full;
        let delay = cx.sleep(FULL_RETRY);
        let journal = self.journal.clone();
        let retry = unblock_disk(cx, move || write(&journal, Records::default(), None));
        let written = async move {
            delay.await;
            retry.await
        };
        self.write = Polled::start(cx, written, poll_write);
    }
}

/// The turn that follows when a write may have completed.
fn poll_write(server: &mut Server, cx: &mut Cx) {
    server.as_member(cx, |member, common, cx| {
        let write = &mut member.persistence.write;
        let woken_at = write.woken_at();
        let Some(written) = write.take_output() else { return Ok(()) };
        member.on_written(written, woken_at, common, cx)
    });
}

impl Member {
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
                self.on_disk_full(&error, common, cx);
                return Ok(());
            }
            Err(error) => return Err(Fault::Disk(error)),
        }
        if let Some(time) = self.persistence.finish_write(woken_at, cx) {
            common.latencies.fsync.record(time.total);
            self.replication.batcher.on_delivered(time.of_disk, cx.now());
            // A node that catches up writes far more at once than its peers.
            if common.readiness.has_caught_up() && !self.replica.is_missing_commits() {
                self.health.on_write(time.of_disk, time.bytes, cx.now());
            }
        }
        self.measure_volume(common, cx);
        if !std::mem::replace(&mut self.persistence.has_joined_store, true) {
            self.announce(common, cx);
        }
        let promises = self.replica.end_write();
        self.send_all(promises, cx);
        self.advance(common, cx)
    }

    fn on_disk_full(&mut self, error: &io::Error, common: &Common, cx: &Cx) {
        if !self.persistence.is_full() {
            log_line(cx, Level::Error, "the store's disk is full, waiting for free space");
            // This node sends nothing now, so another one will soon be elected, and the pending writes may
            // never be committed.
            self.proposals.abandon_writes();
        }
        self.give_up_retained_log(error, common, cx);
        self.persistence.wait_for_space(cx);
    }
}
