//! Persistence: opens the write-ahead log, appends the replica's records as group commits, and recovers from
//! disk errors.

use super::Server;
use super::context::Cx;
use crate::store::machine::erased::MachineType;
use crate::store::machine::replay::Loaded;
use crate::store::raft::members::Members;
use crate::store::raft::replica::{Output, Replica};
use crate::store::raft::voters::Votes;
use crate::store::storage::backup;
use crate::store::storage::discard::discard;
use crate::store::storage::journal::{Begun, JournalState, Records, write};
use crate::store::storage::record::{Saved, Stored, read};
use crate::store::waiters::writers::Writers;
use bytes::Bytes;
use devts::data::{DataError, Identity, Journal, Owner};
use devts::rt::{Disk, is_full};
use devts::toolkit::{log_line, open_when_unlocked, unblock_disk, warn_throttled};
use devts::{Cluster, JoinError};
use futures_util::future::BoxFuture;
use log::Level;
use std::future::Future;
use std::io;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The delay before the disk is retried after an error.
const DISK_RETRY: Duration = Duration::from_secs(1);
/// The size to which the in-memory log is trimmed, and the minimum journal size for a checkpoint.
const MAX_LOG: usize = 4 << 20;

/// An open journal, with the disk's contents or the reason why this binary cannot use them.
type Opened = (Journal, Result<Contents, String>);

/// The contents of a disk, with the decoded state machine.
enum Contents {
    Nothing,
    /// The disk belongs to no store yet, and has a backup to bootstrap one from.
    Backup(Box<Saved>, Loaded),
    Replica(Box<Replica>, Loaded),
}

impl Server {
    /// Opens the disk, and resumes from its contents.
    pub(crate) fn start<'a>(&'a mut self, cx: &'a mut Cx) -> BoxFuture<'a, devts::Result> {
        Box::pin(async move {
            if cx.expected() == 0 {
                return Err(devts::Error::msg(
                    "a `Store` needs to know its number of voters: set `DEVTS_EXPECT`, or add `.expect(3)` to `join`",
                ));
            }
            let opened = self.open_disk(cx).await;
            self.opened(opened.map_err(|error| self.explain(error))?, cx).map_err(devts::Error::msg)?;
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
        let disk = self.disk.clone();
        let new = identity(cx);
        let now = cx.wall();
        let machine_type = self.machine_type;
        open_when_unlocked(Cluster::clone(cx), self.directory.clone(), move || {
            open(machine_type, disk.clone(), new, now)
        })
    }

    /// Adds advice to a storage error. Unlike other nodes, a store must not be restored from a copy of its
    /// directory, since it could then vote twice.
    fn explain(&self, source: DataError) -> devts::Error {
        let directory = self.directory.clone();
        let what = match &source {
            DataError::Damaged { file, .. } if file == backup::FILE => {
                let text = "is not a complete backup of a store: copy it again";
                return devts::Error::msg(format!("`{}` {text}", directory.join(file).display()));
            }
            DataError::Damaged { file, at } => format!("`{file}` is damaged at byte {at}"),
            DataError::Incomplete { file } => format!("`{file}` or its end is missing"),
            _ => return JoinError::Data { directory, source }.into(),
        };
        devts::Error::msg(format!(
            "data in {}: {what}. Start this node with an empty directory, and it will get the data from the \
             other nodes. Never restore a copy of the directory, because the node could then vote twice",
            directory.display()
        ))
    }

    /// Resumes from the contents of a journal that has just been opened.
    fn opened(&mut self, (journal, contents): Opened, cx: &Cx) -> Result<(), String> {
        self.log_contents(&journal, &contents, cx);
        if std::mem::replace(&mut self.me, journal.identity().disk) != journal.identity().disk {
            self.members = Members::default(); // the disk id has changed, so redo the handshakes
            self.votes = Votes::default();
            self.watchers.reset();
            self.machine.reset_observed_index();
        }
        self.journal = JournalState::Idle(Arc::new(Mutex::new(journal)));
        self.has_joined_store = false;
        self.backup = None;
        match contents? {
            Contents::Nothing => {}
            Contents::Backup(saved, loaded) => self.backup = Some((*saved, loaded)),
            Contents::Replica(replica, loaded) => {
                self.has_joined_store = true;
                self.begin(*replica, loaded, cx);
            }
        }
        Ok(())
    }

    /// Logs what the directory holds. A wrong path or an unmounted volume looks like a new directory.
    fn log_contents(&self, journal: &Journal, contents: &Result<Contents, String>, cx: &Cx) {
        let summary = match contents {
            Ok(Contents::Nothing) => {
                journal.warn_of_leftovers(&self.directory);
                "none yet"
            }
            Ok(Contents::Backup(restored, _)) => {
                backup::check_clock(restored, cx);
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
                format_args!("data in {}: {summary}", self.directory.display()),
            );
        }
    }

    /// Installs a replica, and the state machine that was decoded from its map.
    pub(crate) fn begin(&mut self, replica: Replica, loaded: Loaded, cx: &Cx) {
        self.machine.restore(loaded, cx);
        self.replica = Some(replica);
    }

    /// Recovers from a disk error as from a crash. The in-memory state may be ahead of the disk, so it is
    /// dropped and the journal is reopened.
    fn failed(&mut self, error: &io::Error, cx: &mut Cx) {
        let text = format!("the store's disk failed, reopening it: {error}");
        log_line(cx, Level::Error, module_path!(), text);
        if let Some(replica) = self.replica.take() {
            let applied = replica.applied();
            let mut map = replica.into_map();
            discard(cx, std::mem::take(&mut map.machine));
            self.watchers.keep(map, applied);
        }
        self.journal = JournalState::Closed;
        self.writers = Writers::default();
        self.reopen(cx);
    }

    fn reopen(&mut self, cx: &mut Cx) {
        let delay = cx.sleep(DISK_RETRY);
        let open = self.open_disk(cx);
        let opened = async move {
            delay.await;
            open.await
        };
        cx.then(opened, |server, cx, opened| match opened {
            Ok(opened) => _ = server.opened(opened, cx).map_err(|why| server.halt(why, cx)),
            Err(error) => {
                let text = format!("cannot reopen the store's disk, retrying: {error}");
                warn_throttled(cx, module_path!(), "open", text);
                server.reopen(cx);
            }
        });
    }

    /// Processes the replica's output, unless a write is in progress. Output accumulates during a write, and
    /// is then persisted as one group commit.
    ///
    /// Replication batches the writes of many callers, and under load each completed batch starts the next
    /// one. If it inherited the span of the current turn, that caller's trace would never complete.
    pub(crate) fn advance(&mut self, cx: &mut Cx) {
        devts::untraced(|| self.advance_replica(cx));
    }

    fn advance_replica(&mut self, cx: &mut Cx) {
        self.send_commands(cx);
        while let (JournalState::Idle(journal), Some(replica)) = (&self.journal, &mut self.replica) {
            if !replica.has_output() {
                break;
            }
            let mut output = replica.take_output();
            let state =
                (!self.writes_checkpoint && replica.needs_checkpoint(MAX_LOG)).then(|| replica.checkpoint());
            // A snapshot leaves the outcome of a follower's pending commands unknown, so a store with a state
            // machine keeps more of its log.
            replica
                .trim_log(MAX_LOG, self.machine_type.max_bytes / 4, |disk| self.members.node(disk).is_some());
            if !self.machine_type.is_none() {
                replica.drop_first_entry();
            }
            if !output.has_records() && state.is_none() {
                match self.handle_output(output, cx) {
                    ControlFlow::Continue(()) => continue,
                    ControlFlow::Break(()) => break,
                }
            }
            let journal = journal.clone();
            self.journal = JournalState::Writing(journal.clone());
            self.latency.begin(cx.now());
            let records = output.take_records();
            let written = unblock_disk(cx, move || write(&journal, records, state));
            cx.then(written, |server, cx, written| server.written(written, output, cx));
        }
        if self.replica.as_mut().is_some_and(Replica::take_timer_reset) {
            self.restart_timer(cx);
        }
        self.begin_compaction(cx);
        self.readers.answer(self.replica.as_ref(), cx.now());
    }

    /// Writes a checkpoint concurrently with further appends, so that it does not hold up the leader's
    /// heartbeats on a slow disk.
    fn write_checkpoint(&mut self, (checkpoint, state): Begun, cx: &mut Cx) {
        self.writes_checkpoint = true;
        cx.then(unblock_disk(cx, move || checkpoint.store_encoded(&state)), |server, cx, stored| {
            server.writes_checkpoint = false;
            if let Err(error) = stored {
                let text =
                    format!("cannot write a checkpoint, so the store's journal keeps growing: {error}");
                warn_throttled(cx, module_path!(), "checkpoint", text);
            }
        });
    }

    /// Handles the result of a journal write. `output` is only acted on once its records are durable.
    fn written(&mut self, written: io::Result<Option<Begun>>, output: Output, cx: &mut Cx) {
        let Some(journal) = self.journal.get().cloned() else { return };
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
                if self.handle_output(output, cx).is_continue() {
                    self.advance(cx);
                }
            }
            Err(error) if is_full(&error) => {
                if !self.journal.is_full() {
                    let text = "the store's disk is full, waiting for free space";
                    log_line(cx, Level::Error, module_path!(), text);
                    // This node sends nothing now, so another one will soon be elected. The pending writes
                    // may never be committed, so drop their replies.
                    self.writers = Writers::default();
                }
                self.journal = JournalState::Full(journal.clone());
                let delay = cx.sleep(DISK_RETRY);
                let retry = unblock_disk(cx, move || write(&journal, Records::default(), None));
                let written = async move {
                    delay.await;
                    retry.await
                };
                cx.then(written, |server, cx, written| server.written(written, output, cx));
            }
            Err(error) => self.failed(&error, cx),
        }
    }
}

// ---- opening the journal ----

/// Generates the identity for a new disk. The id starts with the wall-clock time, so newer disks have greater
/// ids.
fn identity(cx: &mut Cx) -> Identity {
    Identity { node: cx.id(), disk: cx.wall().as_secs() << 32 | cx.random() >> 32 }
}

/// Opens the journal and decodes its contents, blocking the thread. The data is not tied to a cluster name or
/// a node id, only to the node kind.
fn open(
    machine_type: MachineType,
    disk: Arc<dyn Disk>,
    new: Identity,
    now: Duration,
) -> Result<Opened, DataError> {
    let owner = Owner { cluster: String::new(), kind: machine_type.kind.into(), node: None };
    let (new, backup) = backup::find(&*disk, new);
    let (mut journal, (stored, logged, backup)) = Journal::open_with(disk, &owner, new, |found| {
        let stored = read(&found)?;
        let backup = backup.filter(|_| stored.is_none()).map(|backup| backup.restore(now)).transpose()?;
        Ok((stored, found.commits.iter().map(Bytes::len).sum(), backup))
    })?;
    let contents = match (stored, backup) {
        (Some(mut stored), _) => load(machine_type, &mut journal, &mut stored).map(|loaded| {
            Contents::Replica(Box::new(Replica::restart(journal.identity().disk, stored, logged)), loaded)
        }),
        (None, Some(mut saved)) => Loaded::of(machine_type, &mut saved.map.machine)
            .map(|loaded| Contents::Backup(saved.into(), loaded)),
        (None, None) => Ok(Contents::Nothing),
    };
    Ok((journal, contents))
}

/// Decodes the stored state machine. If that filled in defaults from this binary, persists the result so that
/// they cannot change later.
fn load(machine_type: MachineType, journal: &mut Journal, stored: &mut Stored) -> Result<Loaded, String> {
    let head = stored.saved.map.machine.base().head.clone();
    let loaded = Loaded::of(machine_type, &mut stored.saved.map.machine)?;
    if stored.saved.map.machine.base().head != head {
        journal.push(&stored.to_records());
        // On a full disk the records stay buffered, and the next commit retries them.
        if let Err(error) = journal.commit()
            && !is_full(&error)
        {
            return Err(format!("cannot store the state of `{}`: {error}", machine_type.name));
        }
    }
    Ok(loaded)
}
