//! `Engine`: the user's machine and its position. It checks the rules that are cheap to check. Every method
//! blocks.

use super::batch::Batch;
use super::erased::{AnyDiskMachine, Replies, Undecodable, describe};
use super::image::{FRAMING, Image, ImageReader};
use super::position::FilePosition;
use super::scan::{Scan, add_to_digest};
use super::snapshot::Snapshot;
use crate::machine::events::collector::Collector;
use crate::machine::format::{catch, guard, panicked};
use crate::raft::placement::InitialFiles;
use crate::storage::activity::Activity;
use crate::storage::record::DiskId;
use crate::triage::Triage;
use crate::triage::shortage::{Shortage, causes};
use bytes::Bytes;
use devts::Error;
use devts::rt::{Lock, is_full};
use serde::{Deserialize, Serialize};
use std::io::{self, BufReader, Read};
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const READ_BUFFER: usize = 64 << 10;
/// The founder in the position of files that a trial has installed. No disk has this id.
const TRIAL: DiskId = 0;

const INCOMPLETE_INSTALL: &str = "`install` has returned `Ok` although it has not received the whole snapshot. It \
    must iterate to the end, and return any error";

const ERROR_FOR_COMMAND: &str =
    "An error of `apply` stops the node unless the disk is full, so refuse an invalid command in its reply";

/// The result of an operation. An error means that the machine is unusable, and stops the node.
pub(crate) type Outcome<T> = Result<T, String>;

/// An operation has failed for this reason, but has left the machine as it was, and can be retried.
pub(crate) struct Postponed(pub(crate) String);

/// Identifies a command for an operator.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandName {
    pub(crate) id: u64,
    pub(crate) index: u64,
}

/// A batch has failed because the disk is full. It has had no effect, and can be retried.
pub(crate) struct NoSpace {
    pub(crate) why: String,
    /// The command that does not fit, once it has failed by itself.
    pub(crate) command: Option<CommandName>,
}

impl Files {
    /// Returns whether the files hold the image of a [complete trial](Trial::Complete).
    pub(crate) fn is_trial(&self) -> bool {
        self.applied.founder == Some(TRIAL)
    }
}

/// How far a machine may go when it tries the image of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trial {
    /// The last record is replaced by an error, so the machine keeps its state. This misses a refusal of that
    /// record, and one that comes after it.
    Partial,
    /// The image is installed, but belongs to no store. Unless the restore continues, the node then fetches
    /// its state from its peers, as if it had lost its files.
    Complete,
}

/// The result of a batch.
pub(crate) struct AppliedBatch {
    /// The id of the call of each reply.
    pub(crate) ids: Vec<u64>,
    pub(crate) replies: Replies,
    /// The size of the log entries that the batch has covered.
    pub(crate) bytes: usize,
    /// Whether the batch has ended with the first command of a period.
    pub(crate) starts_period: bool,
}

/// The positions of a machine's files.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Files {
    pub(crate) applied: FilePosition,
    /// The position that is known to survive a power loss.
    pub(crate) synced: FilePosition,
}

pub(crate) struct Engine {
    machine: Box<dyn AnyDiskMachine>,
    files: Files,
    /// Held until the machine is dropped, which a slow batch can delay beyond the end of the node. A
    /// successor that read the position earlier would apply that batch again.
    lock: Option<Lock>,
    /// Whether a snapshot has yielded a record since this process opened the files.
    has_records: bool,
    /// The indexes of the last batch that did not fit on the disk. Its commands are retried one at a time,
    /// which takes less space, and shows which of them does not fit.
    isolated: Range<u64>,
    /// Whether a batch has not fitted on the disk since the last sync. Some engines, such as redb, then fail
    /// all further writes without naming the cause.
    was_full: bool,
    /// Keeps the next process from trusting the files, after `sync` has failed for this reason.
    record_failed_sync: Box<dyn Fn(&str) + Send>,
}

impl Engine {
    pub(crate) fn new(machine: Box<dyn AnyDiskMachine>) -> Engine {
        Engine {
            machine,
            files: Files::default(),
            lock: None,
            has_records: false,
            isolated: 0..0,
            was_full: false,
            record_failed_sync: Box::new(|_| {}),
        }
    }

    pub(crate) fn on_failed_sync(&mut self, record: impl Fn(&str) + Send + 'static) {
        self.record_failed_sync = Box::new(record);
    }

    pub(crate) fn files(&self) -> Files {
        self.files
    }

    /// Reads the position. It does not count as synced, because the previous process may have been killed.
    pub(crate) fn resume(&mut self, lock: Lock) -> Outcome<()> {
        self.lock = Some(lock);
        self.files.applied = self.stored_position()?;
        Ok(())
    }

    /// Describes files that contain no command. They are read whole, which `activity` reports. That is
    /// skipped for large files that already belong to a store, of which this node `has_been_member`.
    ///
    /// A failure before the first record leaves the node running if the files [may be new](may_be_new). Any
    /// other failure stops it, because the files may have data to import.
    pub(crate) fn measure(
        &mut self,
        has_been_member: bool,
        activity: &Activity,
    ) -> Outcome<Result<InitialFiles, Postponed>> {
        let is_in_use = self.files.applied.founder.is_some_and(|founder| founder == TRIAL || has_been_member);
        let is_import = !is_in_use && self.machine.is_import().map_err(failed("is_import"))?;
        let mut files = InitialFiles { is_import, ..InitialFiles::default() };
        let outcome = self.add_start_of_image(&mut files);
        self.has_records |= files.size > 0;
        let is_skipped = is_in_use && files.size >= InitialFiles::MEASURED;
        match outcome {
            Ok(()) if is_import || (files.size > 0 && !is_skipped) => {
                Ok(Ok(InitialFiles { digest: self.digest(activity)?, ..files }))
            }
            Ok(()) => Ok(Ok(files)),
            Err(error) if files.size == 0 && !is_import && may_be_new(&error) => {
                Ok(Err(Postponed(failed("snapshot")(error))))
            }
            Err(error) => Err(failed("snapshot")(error)),
        }
    }

    /// Reads the first records of a snapshot, and trusts the machine's estimate for the size of a larger one.
    fn add_start_of_image(&mut self, files: &mut InitialFiles) -> Result<(), Error> {
        let mut snapshot = self.machine.snapshot()?;
        while files.size < InitialFiles::MEASURED {
            let Some(record) = snapshot.next().transpose()? else { return Ok(()) };
            files.size += (record.len() + FRAMING) as u64;
            files.digest = add_to_digest(files.digest, &record);
        }
        files.size = InitialFiles::MEASURED.max(snapshot.estimated_size.unwrap_or(0));
        Ok(())
    }

    /// Hashes the whole state, as far as possible regardless of its layout in the files.
    fn digest(&mut self, activity: &Activity) -> Outcome<u64> {
        let (method, records) = match self.machine.snapshot_to_compare().transpose() {
            Some(pinned) => ("snapshot_to_compare", pinned.map(|(_, records)| records)),
            None => ("snapshot", self.machine.snapshot()),
        };
        let mut digest = 0;
        for record in records.map_err(failed(method))? {
            let record = record.map_err(failed(method))?;
            activity.add(record.len());
            digest = add_to_digest(digest, &record);
        }
        Ok(digest)
    }

    /// Makes the present files the initial state of the store of `founder`, or else of no store.
    pub(crate) fn assign_to(&mut self, founder: Option<DiskId>) -> Outcome<()> {
        let position = FilePosition { founder, ..FilePosition::default() };
        _ = self.machine.apply(&mut std::iter::empty(), &position.encode()).map_err(failed("apply"))?;
        self.files.applied = position;
        self.sync()
    }

    /// Applies a [`Batch`] of the commands that follow the position. Each is given by its index and its log
    /// entry.
    pub(crate) fn apply(
        &mut self,
        entries: &[(u64, Bytes)],
        period: Option<Duration>,
        triage: &Triage,
        collector: Option<&Arc<Collector>>,
    ) -> Outcome<Result<AppliedBatch, NoSpace>> {
        let is_isolated = entries.first().is_some_and(|(index, _)| self.isolated.contains(index));
        let entries = if is_isolated { &entries[..1] } else { entries };
        let batch = Batch::cut(entries, self.files.applied, period, triage)?;
        let apply = || catch(|| self.machine.apply(&mut batch.commands(collector), &batch.position.encode()));
        let replies = match batch.traced(triage, apply) {
            Ok(Ok(replies)) => replies,
            Ok(Err(error)) if is_disk_full(&error) => {
                self.was_full = true;
                let Postponed(why) = self.postpone(failed("apply")(error))?;
                if !is_isolated {
                    self.isolated = self.files.applied.index..batch.position.index + 1;
                }
                return Ok(Err(NoSpace { why, command: batch.name_of_only_command() }));
            }
            // Other binaries have applied that command, so it must not be skipped.
            Ok(Err(error)) if error.downcast_ref::<Undecodable>().is_some() => {
                batch.record_failure(triage);
                return Err(failed("apply")(error));
            }
            Ok(Err(error)) => {
                let shortage = Shortage::of(&error);
                let why = failed("apply")(error);
                let why = if shortage.is_some() { why } else { format!("{why}. {ERROR_FOR_COMMAND}") };
                return Err(batch.explain_failure(&why, shortage, triage));
            }
            Err(message) => {
                return Err(batch.explain_failure(
                    &panicked(&message),
                    Shortage::quoted_in(&message),
                    triage,
                ));
            }
        };
        let ids = batch.ids();
        if replies.len() != ids.len() {
            let why = format!("`apply` has returned {} replies to {} commands", replies.len(), ids.len());
            return Err(why);
        }
        self.files.applied = batch.position;
        let Batch { bytes, starts_period, .. } = batch;
        Ok(Ok(AppliedBatch { ids, replies, bytes, starts_period }))
    }

    /// A failure is never retried, because a second fsync can succeed although the data is lost. Only a
    /// shortage is left to a restart, because most file systems report it at the write, before the fsync.
    pub(crate) fn sync(&mut self) -> Outcome<()> {
        if self.files.synced == self.files.applied {
            return Ok(());
        }
        self.check_position("apply")?;
        let (shortage, why) = match catch(|| self.machine.sync()) {
            Ok(Ok(())) => {
                self.files.synced = self.files.applied;
                self.was_full = false;
                return Ok(());
            }
            Ok(Err(error)) => (Shortage::of(&error), failed("sync")(error)),
            Err(message) => (Shortage::quoted_in(&message), panicked(&message)),
        };
        if shortage.is_none() && !self.was_full {
            (self.record_failed_sync)(&why);
        }
        Err(why)
    }

    pub(crate) fn reusable_bytes(&mut self) -> Outcome<u64> {
        self.machine.reusable_bytes().map_err(failed("reusable_bytes"))
    }

    /// A failure leaves the node running. Otherwise a follower that asks each node in turn could stop them
    /// all.
    pub(crate) fn image(&mut self) -> Result<Image, Postponed> {
        let snapshot = self.machine.snapshot().map_err(failed("snapshot")).map_err(Postponed)?;
        Ok(Image::new(snapshot, self.files.applied))
    }

    /// Returns an image of the files if they have data, and no command has touched them.
    ///
    /// Files that cannot be read count as empty if they have never yielded a record, and
    /// [may be new](may_be_new).
    pub(crate) fn untouched_image(&mut self) -> Result<Option<Image>, Postponed> {
        if self.files.applied.index > 0 || self.files.is_trial() {
            return Ok(None);
        }
        let pinned = self.machine.snapshot().and_then(|mut rest| Ok((rest.next().transpose()?, rest)));
        match pinned {
            Ok((Some(first), rest)) => {
                self.has_records = true;
                let snapshot = Snapshot::new(std::iter::once(Ok(first)).chain(rest));
                Ok(Some(Image::new(snapshot, FilePosition::default())))
            }
            Err(error) if self.has_records || !may_be_new(&error) => {
                Err(Postponed(failed("snapshot")(error)))
            }
            Ok((None, _)) | Err(_) => Ok(None),
        }
    }

    /// Pins the state for a comparison, if the machine supports that. Not even a panic stops the node,
    /// because all nodes make this call after the same command.
    pub(crate) fn scan(&mut self) -> Result<Option<Scan>, String> {
        let pinned = guard(|| self.machine.snapshot_to_compare().map_err(|error| describe(&error)))?;
        Ok(pinned.map(Scan::new))
    }

    /// Installs an image as a state of the store of `founder`. If `keeps_later_state` is set, files that are
    /// ahead of the image are only synced.
    pub(crate) fn install(
        &mut self,
        image: impl Read + Send + 'static,
        founder: DiskId,
        keeps_later_state: bool,
    ) -> Outcome<Result<(), Postponed>> {
        let (header, reader) = match ImageReader::open(BufReader::with_capacity(READ_BUFFER, image)) {
            Ok(opened) => opened,
            Err(error) => return Ok(Err(Postponed(error.to_string()))),
        };
        if keeps_later_state && self.files.applied.covers(founder, header.index + 1) {
            return self.sync().map(Ok);
        }
        let position =
            FilePosition { founder: Some(founder), index: header.index, id: header.id, time: header.time };
        let (snapshot, end) = watched_snapshot(reader);
        match (self.machine.install(snapshot, &position.encode()), end.get()) {
            (Ok(()), Some(End::Complete)) => {
                self.files = Files { applied: position, synced: position };
                self.check_position("install").map(Ok)
            }
            (Ok(()), _) => {
                self.assign_to(None)?; // the next process must not trust these files
                Err(INCOMPLETE_INSTALL.into())
            }
            (Err(error), end) if end == Some(&End::Failed) || is_disk_full(&error) => {
                self.postpone(failed("install")(error)).map(Err)
            }
            (Err(error), _) => Err(failed("install")(error)),
        }
    }

    /// Returns why the machine refuses an image, if it does. Unlike in [`install`](Engine::install), that is
    /// never the fault of this node.
    pub(crate) fn try_install(
        &mut self,
        image: impl Read + Send + 'static,
        trial: Trial,
    ) -> Outcome<Result<(), Postponed>> {
        let reader = match ImageReader::open(BufReader::with_capacity(READ_BUFFER, image)) {
            Ok((_, reader)) => reader,
            Err(error) => return Ok(Err(Postponed(error.to_string()))),
        };
        let (mut snapshot, end) = watched_snapshot(reader);
        let was_stopped = Arc::new(OnceLock::new());
        if trial == Trial::Partial {
            snapshot = without_last_record(snapshot, was_stopped.clone());
        }
        let position = FilePosition { founder: Some(TRIAL), ..FilePosition::default() };
        match self.machine.install(snapshot, &position.encode()) {
            Ok(()) if trial == Trial::Partial => Err(INCOMPLETE_INSTALL.into()),
            Ok(()) => {
                self.files = Files { applied: position, synced: position };
                self.check_position("install")?;
                let is_complete = end.get() == Some(&End::Complete);
                Ok(if is_complete { Ok(()) } else { Err(Postponed(INCOMPLETE_INSTALL.into())) })
            }
            Err(error) => {
                let refusal = self.postpone(failed("install")(error))?;
                Ok(if was_stopped.get().is_some() { Ok(()) } else { Err(refusal) })
            }
        }
    }

    /// A retry is safe only if the failed operation has had no effect.
    fn postpone(&mut self, why: String) -> Outcome<Postponed> {
        if self.stored_position() == Ok(self.files.applied) { Ok(Postponed(why)) } else { Err(why) }
    }

    fn stored_position(&mut self) -> Outcome<FilePosition> {
        let bytes = self.machine.applied().map_err(failed("applied"))?;
        bytes.map_or(Ok(FilePosition::default()), |bytes| FilePosition::decode(&bytes))
    }

    fn check_position(&mut self, method: &str) -> Outcome<()> {
        if self.stored_position()? == self.files.applied {
            return Ok(());
        }
        Err(format!(
            "`applied` does not return the position that `{method}` was given. Always store it, even if no \
             data has changed"
        ))
    }
}

/// How the records of an image have ended.
#[derive(PartialEq)]
enum End {
    Complete,
    Failed,
}

/// Returns the records of an image, and a cell that is set when they end.
fn watched_snapshot(mut reader: ImageReader<impl Read + Send + 'static>) -> (Snapshot, Arc<OnceLock<End>>) {
    let end = Arc::new(OnceLock::new());
    let watched = end.clone();
    // Reading ahead finds the end even if the machine counts its records instead of waiting for `None`.
    let mut read_ahead = move || {
        let record = reader.next_record();
        match record {
            Ok(Some(_)) => {}
            Ok(None) => _ = end.set(End::Complete),
            Err(_) => _ = end.set(End::Failed),
        }
        record.map_err(Error::from).transpose()
    };
    let records =
        std::iter::successors(read_ahead(), move |last| if last.is_ok() { read_ahead() } else { None });
    (Snapshot::new(records), watched)
}

/// Yields an error instead of the last record, and then sets `was_stopped`. An error after that record would
/// not reach a machine that counts its records.
fn without_last_record(snapshot: Snapshot, was_stopped: Arc<OnceLock<()>>) -> Snapshot {
    let mut records = snapshot.peekable();
    Snapshot::new(std::iter::from_fn(move || match records.next() {
        Some(record) if record.is_err() || records.peek().is_some() => Some(record),
        _ => was_stopped.set(()).ok().map(|()| Err(Error::msg("this was only a trial of a backup"))),
    }))
}

fn failed(method: &str) -> impl Fn(Error) -> String {
    move |error| format!("`{method}` has failed: {}", describe(&error))
}

/// Returns whether new files can explain an error of `snapshot`. A machine may create its files or its tables
/// only in its first `apply`, and report their absence in any way, even as an `io::Error` of its own. Only
/// the operating system's errors say for certain that something exists and cannot be read.
///
/// This reads the messages, because some storage engines, such as redb, quote such an error without
/// returning it as their `source`.
fn may_be_new(error: &Error) -> bool {
    let text = describe(error);
    let mut codes = text.split("(os error ").skip(1).filter_map(|rest| rest.split_once(')')?.0.parse().ok());
    codes.all(|code| io::Error::from_raw_os_error(code).kind() == io::ErrorKind::NotFound)
}

fn is_disk_full(error: &Error) -> bool {
    causes(error).any(|cause| cause.downcast_ref::<io::Error>().is_some_and(is_full))
}
