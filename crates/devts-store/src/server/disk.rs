//! Persistence: opens the write-ahead log, appends the replica's records as group commits, and recovers from
//! disk errors.

use super::Server;
use super::context::Cx;
use super::disk_id::NewDiskId;
use super::open::{Contents, Opened, open};
use crate::machine::replay::DecodedMachine;
use crate::raft::members::Members;
use crate::raft::replica::{Effects, Replica};
use crate::raft::voters::Reconfiguration;
use crate::storage::backup;
use crate::storage::discard::discard;
use crate::storage::journal::{JournalState, Records, StartedCheckpoint, write};
use crate::support::logging::{log_line, warn_throttled, with_store_name};
use crate::waiters::writers::Writers;
use devts::data::DataError;
use devts::errors::JoinError;
use devts::rt::is_full;
use devts::toolkit::unblock_disk;
use futures_util::future::BoxFuture;
use log::Level;
use std::future::Future;
use std::io;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::disk";

/// The delay before the disk is retried after an error.
const DISK_RETRY: Duration = Duration::from_secs(1);

impl Server {
    /// Opens the disk, and resumes from its contents.
    pub(crate) fn start<'a>(&'a mut self, cx: &'a mut Cx) -> BoxFuture<'a, devts::Result> {
        Box::pin(async move {
            if cx.expected() == 0 {
                return Err(devts::Error::msg(with_store_name(
                    cx,
                    "a `Store` needs to know its number of voters: set `DEVTS_EXPECT`, or add `.expect(3)` to `join`",
                )));
            }
            self.open_disk_machine(cx).await?; // the id of a new disk depends on the machine's files
            let opened = self.open_disk(cx);
            let opened = self.watch_loading(cx, opened).await?;
            let opened = opened.map_err(|error| self.explain(error))?;
            self.on_opened(opened, cx).map_err(|why| devts::Error::msg(with_store_name(cx, why)))?;
            self.check_for_unused_backups(cx).await?;
            self.restart_timer(cx);
            if cx.expected() == 1 {
                // A single node has no peers to wait for, so it can bootstrap and lead before the first tick.
                self.review_membership(cx);
                self.advance(cx);
            }
            self.publish_readiness(cx);
            Ok(())
        })
    }

    /// Opens the journal, waiting until no other process has it locked.
    fn open_disk(&self, cx: &mut Cx) -> impl Future<Output = Result<Opened, DataError>> + use<> {
        let scratch = self.machine.scratch.clone();
        let disk = scratch.activity.watch(self.disk.clone());
        let node = cx.id();
        let now = cx.wall();
        let new = NewDiskId::new(now, cx.random(), self.worker.initial_size());
        let machine_type = self.machine_type;
        cx.open_when_unlocked(self.directory.clone(), move || {
            open(machine_type, disk.clone(), &scratch, node, new, now)
        })
    }

    /// Adds advice to a storage error. An empty directory is better than a copy, which would be missing votes
    /// and writes that the node has acknowledged.
    fn explain(&self, source: DataError) -> devts::Error {
        let directory = self.directory.clone();
        let what = match &source {
            DataError::Damaged { file, .. } if file == backup::FILE || file == backup::RECEIVED => {
                let text = backup::DAMAGED;
                return devts::Error::msg(format!("`{}` {text}", directory.join(file).display()));
            }
            DataError::Damaged { file, at } => format!("`{file}` is damaged at byte {at}"),
            DataError::Incomplete { file } => format!("`{file}` or its end is missing"),
            _ => return JoinError::Data { directory, source }.into(),
        };
        devts::Error::msg(format!(
            "data in {}: {what}. Start this node with an empty directory, and it will get the data from the \
             other nodes",
            directory.display()
        ))
    }

    /// Resumes from the contents of a journal that has just been opened.
    fn on_opened(&mut self, opened: Opened, cx: &Cx) -> Result<(), String> {
        self.log_contents(&opened, cx);
        let Opened { journal, contents, peers, notes, backup_index, has_received, lost, retained } = opened;
        if std::mem::replace(&mut self.me, journal.identity().disk) != journal.identity().disk {
            self.members = Members::default(); // the disk id has changed, so redo the handshakes
            self.reconfiguration = Reconfiguration::default();
            self.adopt_notes(notes, cx);
            self.watchers.reset();
            self.worker.forget_history();
            self.machine.reset_observed_index();
        }
        self.journal = JournalState::Idle(Arc::new(Mutex::new(journal)));
        self.retention.log = retained;
        self.has_joined_store = false;
        self.backup = None;
        self.worker.set_backup_image(None);
        self.backup_index = backup_index;
        self.replacement.has_received = has_received;
        self.replacement.lost = lost;
        self.replacement.is_in_progress = false;
        match contents? {
            Contents::Nothing => {}
            Contents::Backup { saved, loaded, image, .. } => {
                self.backup = Some((*saved, loaded));
                self.worker.set_backup_image(image);
            }
            Contents::Replica(replica, loaded) => {
                self.has_joined_store = true;
                self.install_replica(*replica, loaded, cx);
            }
        }
        self.rollback.reopen(self.replica.as_ref(), peers);
        Ok(())
    }

    /// Logs what the directory holds. A wrong path or an unmounted volume looks like a new directory.
    fn log_contents(&self, Opened { journal, contents, .. }: &Opened, cx: &Cx) {
        let summary = match contents {
            Ok(Contents::Nothing) => {
                journal.warn_of_leftovers(&self.directory);
                "none yet"
            }
            Ok(Contents::Backup { saved, other_kinds, .. }) => {
                backup::check_clock(saved, cx);
                backup::warn_of_other_kinds(other_kinds, cx);
                "a backup to restore"
            }
            Ok(Contents::Replica(..)) => "a replica of a store",
            Err(_) => return,
        };
        if !self.directory.as_os_str().is_empty() {
            log_line(
                cx,
                Level::Info,
                "devts",
                format_args!(
                    "data in {}: {summary}, on the disk {:016x}",
                    self.directory.display(),
                    journal.identity().disk
                ),
            );
        }
    }

    /// Installs a replica, and the state machine that was decoded from its map.
    pub(crate) fn install_replica(&mut self, replica: Replica, loaded: DecodedMachine, cx: &Cx) {
        self.machine.restore(loaded, cx);
        self.watchers.resume(replica.map(), replica.applied());
        self.replica = Some(replica);
        self.worker.set_backup_image(None);
        self.rebuild_backlog(cx.now());
    }

    /// Recovers from a disk error as from a crash. The in-memory state may be ahead of the disk, so it is
    /// dropped and the journal is reopened.
    pub(super) fn on_disk_error(&mut self, error: &io::Error, cx: &mut Cx) {
        let text = format!("the store's disk failed, reopening it: {error}");
        log_line(cx, Level::Error, LOG_TARGET, text);
        self.close(cx);
        self.reopen_after(DISK_RETRY, cx);
    }

    /// Drops the replica and closes the journal. A write in progress holds the directory lock until it ends.
    pub(super) fn close(&mut self, cx: &Cx) {
        if let Some(replica) = self.replica.take() {
            let applied = replica.applied();
            let mut map = replica.into_map();
            discard(cx, std::mem::take(&mut map.machine));
            self.watchers.keep(map, applied);
        }
        self.journal = JournalState::Closed;
        self.writers = Writers::default();
    }

    pub(super) fn reopen_after(&mut self, delay: Duration, cx: &mut Cx) {
        let delay = cx.sleep(delay);
        let open = self.open_disk(cx);
        let opened = async move {
            delay.await;
            open.await
        };
        cx.then(opened, |server, cx, opened| match opened {
            Ok(opened) => _ = server.on_opened(opened, cx).map_err(|why| server.halt(why, cx)),
            Err(error) => {
                let text = format!("cannot reopen the store's disk, retrying: {error}");
                warn_throttled(cx, LOG_TARGET, "open", text);
                server.replacement.is_in_progress = false;
                server.reopen_after(DISK_RETRY, cx);
            }
        });
    }

    /// Processes the replica's output, unless a write is in progress. Output accumulates during a write, and
    /// is then persisted as one group commit.
    ///
    /// Replication batches the writes of many callers, and under load each completed batch starts the next
    /// one. If it inherited the span of the current turn, that caller's trace would never complete.
    pub(crate) fn advance(&mut self, cx: &mut Cx) {
        devts::traces::untraced(|| self.advance_replica(cx));
    }

    fn advance_replica(&mut self, cx: &mut Cx) {
        self.serve_lagging_followers(cx);
        self.send_commands(cx);
        while let (JournalState::Idle(journal), Some(replica)) = (&self.journal, &mut self.replica) {
            if !replica.has_output() {
                break;
            }
            let output = replica.take_output();
            let journal = journal.clone();
            let state = self.compact_log();
            if output.records.is_empty() && state.is_none() {
                match self.perform(output.after_write, cx) {
                    ControlFlow::Continue(()) => continue,
                    ControlFlow::Break(()) => break,
                }
            }
            self.journal = JournalState::Writing(journal.clone());
            self.latency.begin(cx.now());
            let written = unblock_disk(cx, move || write(&journal, output.records, state));
            cx.then(written, |server, cx, written| server.on_written(written, output.after_write, cx));
            _ = self.perform(output.during_write, cx); // the write ends this loop anyway
        }
        if self.replica.as_mut().is_some_and(Replica::take_timer_reset) {
            self.timer.note_heard(cx.now());
            self.restart_timer(cx);
        }
        self.retain_log(cx);
        if self.machine_type.is_on_disk() {
            self.advance_disk_machine(cx);
        } else {
            self.begin_compaction(cx);
        }
        self.readers.respond(self.replica.as_ref(), cx.now());
    }

    /// Writes a checkpoint concurrently with further appends, so that it does not hold up the leader's
    /// heartbeats on a slow disk.
    fn write_checkpoint(&mut self, (checkpoint, state): StartedCheckpoint, cx: &mut Cx) {
        self.writes_checkpoint = true;
        let stored = unblock_disk(cx, move || checkpoint.store_pieces(&state.to_blobs()));
        cx.then(stored, |server, cx, stored| {
            server.writes_checkpoint = false;
            let Err(error) = stored else { return server.retention.on_checkpoint(cx.now()) };
            let text = format!("cannot write a checkpoint, so the store's journal keeps growing: {error}");
            warn_throttled(cx, LOG_TARGET, "checkpoint", text);
            if is_full(&error) {
                server.machine.scratch.on_disk_full();
                server.give_up_retained_log(error, cx);
            }
        });
    }

    /// Handles the result of a journal write. `effects` are performed only once the records are durable.
    fn on_written(&mut self, written: io::Result<Option<StartedCheckpoint>>, effects: Effects, cx: &mut Cx) {
        // The journal may have been closed during the write, and even reopened.
        let is_pending = self.journal.is_writing() || self.journal.is_full();
        let Some(journal) = self.journal.get().cloned().filter(|_| is_pending) else { return };
        match written {
            Ok(checkpoint) => {
                if let Some(checkpoint) = checkpoint {
                    self.write_checkpoint(checkpoint, cx);
                }
                if self.journal.is_writing() {
                    self.latency.end(cx); // time spent waiting for free space is not latency
                }
                self.journal = JournalState::Idle(journal);
                if !std::mem::replace(&mut self.has_joined_store, true) {
                    self.announce(cx);
                }
                if self.perform(effects, cx).is_continue() {
                    self.advance(cx);
                }
            }
            Err(error) if is_full(&error) => {
                if !self.journal.is_full() {
                    let text = "the store's disk is full, waiting for free space";
                    log_line(cx, Level::Error, LOG_TARGET, text);
                    // This node sends nothing now, so another one will soon be elected. The pending writes
                    // may never be committed, so drop their replies.
                    self.writers = Writers::default();
                }
                self.journal = JournalState::Full(journal.clone());
                self.give_up_retained_log(error, cx);
                let delay = cx.sleep(DISK_RETRY);
                let retry = unblock_disk(cx, move || write(&journal, Records::default(), None));
                let written = async move {
                    delay.await;
                    retry.await
                };
                cx.then(written, |server, cx, written| server.on_written(written, effects, cx));
            }
            Err(error) => self.on_disk_error(&error, cx),
        }
    }
}
