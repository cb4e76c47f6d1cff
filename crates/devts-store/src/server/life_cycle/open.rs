//! Opens a store's directory on a blocking thread, and decodes what it holds.

use super::marks::Mark;
use super::notes::Notes;
use super::phase::Backup;
use super::restore::replace::{FoundBackup, Source};
use crate::machine::erased::MachineType;
use crate::machine::replay::DecodedMachine;
use crate::machine::stored_sample::{self, StoredSample};
use crate::raft::placement::InitialFiles;
use crate::raft::replica::{Replica, apply_stored};
use crate::rules::disk_id::NewDiskId;
use crate::server::common::{Common, Directory};
use crate::server::context::Cx;
use crate::storage::archive::Archive;
use crate::storage::backup::{self, BackupFile, RECEIVED};
use crate::storage::blob::Blob;
use crate::storage::encoded::EncodedMachine;
use crate::storage::journal::rewrite;
use crate::storage::lost_store;
use crate::storage::progress::Remembered;
use crate::storage::record::{DiskId, RecoveredState, read};
use crate::storage::retained::RetainedLog;
use crate::storage::scratch::Scratch;
use crate::storage::temporary::Purpose;
use crate::support::logging::log_line;
use crate::triage::Triage;
use bytes::Bytes;
use devts::NodeId;
use devts::data::{DataError, Identity, Journal, Owner};
use devts::errors::JoinError;
use devts::rt::{Disk, is_full};
use log::Level;
use std::sync::Arc;
use std::time::Duration;

pub(in crate::server) struct Opened {
    pub(in crate::server) journal: Journal,
    /// The contents of the disk, or the reason why this binary cannot use them.
    pub(in crate::server) contents: Result<Contents, String>,
    pub(in crate::server) remembered: Remembered,
    /// Whether the disk has got a new id, because its journal had become empty.
    has_lost_log: bool,
    /// Whether the stored sample is from a binary with another type of state.
    is_replay_unchecked: bool,
    pub(in crate::server) notes: Option<Notes>,
    pub(in crate::server) found_backup: Option<FoundBackup>,
}

/// The contents of a disk, with the decoded state machine.
pub(in crate::server) enum Contents {
    Nothing,
    /// The disk belongs to no store yet, and has a backup to bootstrap one from.
    Backup {
        backup: Box<Backup>,
        /// The index of the last entry in the backup.
        index: u64,
    },
    Replica {
        replica: Box<Replica>,
        loaded: Box<DecodedMachine>,
        retained: RetainedLog,
    },
}

/// Opens the journal, waiting until no other process has it locked.
pub(in crate::server) fn open_when_unlocked(
    common: &Common,
    cx: &mut Cx,
) -> impl Future<Output = Result<Opened, DataError>> + use<> {
    let scratch = common.machine.scratch.clone();
    let opener = Opener {
        machine_type: common.machine_type,
        state_schema: common.machine.state_schema(),
        disk: scratch.activity.watch(common.directory.disk.clone()),
        directory: common.directory.clone(),
        scratch,
        triage: common.machine.triage.clone(),
        initial_files: common.host.initial_files(),
        node: cx.id(),
        new_id: draw_disk_id(common, cx),
        wall: cx.wall(),
    };
    cx.open_when_unlocked(common.directory.path.clone(), move || opener.open())
}

fn draw_disk_id(common: &Common, cx: &mut Cx) -> NewDiskId {
    let files = common.host.initial_files();
    let id = NewDiskId::new(cx.wall(), cx.random(), files.map(|files| files.size));
    common.claim(cx).map_or(id, |claim| id.with_import(claim))
}

/// What the blocking thread needs.
#[derive(Clone)]
struct Opener {
    machine_type: MachineType,
    state_schema: u64,
    disk: Arc<dyn Disk>,
    directory: Directory,
    scratch: Scratch,
    triage: Triage,
    /// The files of the state machine, if it has its own and they contain no command.
    initial_files: Option<InitialFiles>,
    node: NodeId,
    new_id: NewDiskId,
    wall: Duration,
}

impl Opener {
    /// Opens the journal and decodes its contents. The data is not tied to a cluster name or a node id, only
    /// to the node kind.
    fn open(&self) -> Result<Opened, DataError> {
        let Opener { machine_type, disk, .. } = self;
        let owner = Owner { cluster: String::new(), kind: machine_type.kind.into(), node: None };
        let mut file = backup::find(&**disk)?;
        let name = file.as_ref().map(|file| file.name);
        let new_id = if file.is_some() { self.new_id.with_backup() } else { self.new_id };
        let identity = Identity { node: self.node, disk: new_id.id };
        let (mut journal, (stored, logged, archive)) =
            Journal::open_in_pieces(disk.clone(), &owner, identity, |found, checkpoint| {
                self.directory.temporary.sweep(&[Purpose::Upload, Purpose::Scratch]);
                let logged = found.commits.iter().map(Bytes::len).sum();
                let stored = read(found, checkpoint.map(|(file, range)| Blob::File(file.into(), range)))?;
                let archive = file.take_if(|_| stored.is_none()).map(BackupFile::decode).transpose()?;
                Ok((stored, logged, archive))
            })?;
        let me = journal.identity().disk;
        let remembered = Remembered::load(&**disk, me);
        // A disk that has lost its whole log must not keep its vote. And if a backup or a database has
        // arrived or gone since an earlier start, the present id would make the wrong disk the founder.
        let has_lost_log = stored.is_none() && remembered.own.committed.term > 0;
        if has_lost_log || (stored.is_none() && new_id.replaces(me)) {
            journal.set_aside().map_err(|source| DataError::Io { file: "the directory".into(), source })?;
            drop((journal, archive));
            return self.open().map(|opened| Opened { has_lost_log, ..opened });
        }
        let last_index = stored
            .as_ref()
            .map_or(0, |RecoveredState { saved, .. }| saved.start.index + saved.entries.len() as u64);
        let retained = RetainedLog::open(&**disk, me, last_index);
        let source = match name {
            Some(RECEIVED) => lost_store::load(&**disk)?.map_or(Source::Restore, Source::Recovery),
            _ => Source::Copy,
        };
        let notes = Notes::load(&**disk, me)?;
        notes.iter().for_each(|notes| self.triage.skips.remember(&notes.skipped));
        self.triage.trace.start(if stored.is_some() { last_index } else { u64::MAX }); // a backup has no log
        let refusal = self.check_marks(stored.is_some())?;
        let (sample, is_replay_unchecked) = self.sample_to_reproduce(stored.as_ref(), me)?;
        let contents = match (refusal, stored, archive.zip(name)) {
            (Some(why), ..) => Err(why),
            (None, Some(mut stored), _) => {
                self.load(&mut journal, &mut stored, sample).map(|loaded| Contents::Replica {
                    replica: Box::new(Replica::restart(me, stored, logged)),
                    loaded: Box::new(loaded),
                    retained,
                })
            }
            (None, None, Some((archive, name))) => self.load_backup(&archive, name),
            (None, None, None) => Ok(Contents::Nothing),
        };
        let found_backup = match (&contents, file) {
            (Ok(Contents::Backup { index, .. }), _) => Some(FoundBackup { source, index: Some(*index) }),
            // A node keeps an uploaded backup until it has the data of the restored store.
            (_, Some(file)) if file.name == RECEIVED => {
                Some(FoundBackup { source, index: file.index(machine_type.kind) })
            }
            _ => None,
        };
        Ok(Opened {
            journal,
            contents,
            remembered,
            has_lost_log: false,
            is_replay_unchecked,
            notes,
            found_backup,
        })
    }

    /// Returns why a mark forbids this start, if one does.
    fn check_marks(&self, has_log: bool) -> Result<Option<String>, DataError> {
        let diverged = Mark::Diverged.check(&self.directory, has_log && self.initial_files.is_none())?;
        let has_data = self.initial_files.is_none_or(|files| files.is_import);
        let failed_sync = Mark::FailedSync.check(&self.directory, has_data)?;
        Ok(diverged.or(failed_sync).or(Mark::Copy.check(&self.directory, has_log)?))
    }

    /// Returns the stored sample if a replay leads to it. Also returns whether there is one that this binary
    /// cannot compare.
    fn sample_to_reproduce(
        &self,
        stored: Option<&RecoveredState>,
        me: DiskId,
    ) -> Result<(Option<StoredSample>, bool), DataError> {
        let base = stored.map_or(u64::MAX, |stored| stored.saved.map.machine.base().index);
        Ok(match StoredSample::load(&*self.disk, me)?.filter(|sample| sample.index > base) {
            Some(sample) if sample.schema != self.state_schema => (None, true),
            sample => (sample, false),
        })
    }

    fn load_backup(&self, archive: &Archive, name: &str) -> Result<Contents, String> {
        let mut data =
            backup::select(archive, self.machine_type.kind).map_err(|why| format!("`{name}` {why}"))?;
        let loaded = self.decode(&mut data.map.machine, None)?;
        let index = data.index;
        let other_kinds = std::mem::take(&mut data.other_kinds);
        let backup = Backup { image: data.image.take(), saved: data.restore(self.wall), loaded, other_kinds };
        Ok(Contents::Backup { backup: Box::new(backup), index })
    }

    /// Decodes the stored state machine. If that filled in defaults from this binary, persists the result so
    /// that they cannot change later.
    ///
    /// The entries up to a sample are applied here, so that no caller sees a state that has not been checked.
    fn load(
        &self,
        journal: &mut Journal,
        stored: &mut RecoveredState,
        sample: Option<StoredSample>,
    ) -> Result<DecodedMachine, String> {
        let head = stored.saved.map.machine.base().head.clone();
        let has_commands = sample.is_some_and(|sample| apply_stored(stored, sample.index, sample.applied));
        let loaded = self.decode(&mut stored.saved.map.machine, sample.filter(|_| has_commands))?;
        if stored.saved.map.machine.base().head != head {
            // On a full disk the records stay buffered, and the next commit retries them.
            if let Err(error) = rewrite(journal, stored)
                && !is_full(&error)
            {
                return Err(format!("cannot store the state of `{}`: {error}", self.machine_type.name));
            }
        }
        Ok(loaded)
    }

    /// Decodes a state machine, and detaches it from the checkpoint or backup that it was found in. That file
    /// may be replaced, and its checksum cannot verify later reads of a part.
    fn decode(
        &self,
        encoded: &mut EncodedMachine,
        sample: Option<StoredSample>,
    ) -> Result<DecodedMachine, String> {
        let Opener { machine_type, scratch, triage, .. } = self;
        encoded.move_to(scratch).map_err(|error| format!("cannot read the stored state: {error}"))?;
        let Some(sample) = sample else {
            return DecodedMachine::load(*machine_type, scratch, triage, encoded);
        };
        DecodedMachine::load_like(&sample, *machine_type, scratch, triage, encoded)?.ok_or_else(|| {
            format!(
                "replaying the commands up to {} gives another state than this node had before it was killed or \
                 failed, so it does not start. `apply` has been edited, or is not deterministic. To keep the \
                 earlier state, start the previous binary and stop it gracefully. If other replicas serve the \
                 store, you can move this one's directory away instead. To accept the replay, delete {}",
                sample.index,
                self.directory.path.join(stored_sample::FILE).display()
            )
        })
    }
}

impl Opened {
    pub(super) fn has_had_leader(&self) -> bool {
        matches!(&self.contents, Ok(Contents::Replica { replica, .. }) if replica.last().term > 0)
    }

    /// Logs what the directory holds. A wrong path or an unmounted volume looks like a new directory.
    pub(super) fn log_contents(&self, Directory { path, .. }: &Directory, cx: &Cx) {
        if self.has_lost_log {
            let text = "this node's disk holds less than it had acknowledged: its Raft log is empty. The node \
                        continues as a new one. Check the disk";
            log_line(cx, Level::Warn, text);
        }
        if self.is_replay_unchecked {
            let text = "this node replays its last commands because it was not stopped gracefully. The type of the \
                        state has changed since, so it cannot check that this gives the same state";
            log_line(cx, Level::Warn, text);
        }
        let summary = match &self.contents {
            Ok(Contents::Nothing) => {
                self.journal.warn_of_leftovers(path);
                "none yet"
            }
            Ok(Contents::Backup { backup, .. }) => {
                backup::check_clock(&backup.saved, cx);
                backup::warn_of_other_kinds(&backup.other_kinds.saved, cx);
                "a backup to restore"
            }
            Ok(Contents::Replica { .. }) => "a replica of a store",
            Err(_) => return,
        };
        if !path.as_os_str().is_empty() {
            let disk = self.journal.identity().disk;
            let text = format!("data in {}: {summary}, on the disk {disk:016x}", path.display());
            log_line(cx, Level::Info, text);
        }
    }
}

/// Explains why a replica without a cluster id is refused by a cluster that has always had one.
pub(super) fn foreign_data(Directory { path, .. }: &Directory) -> String {
    format!("data in {}: {}", path.display(), DataError::NoRecord)
}

/// Adds advice to a storage error. An empty directory is better than a copy, which would be missing votes and
/// writes that the node has acknowledged.
pub(super) fn explain(source: DataError, Directory { path, .. }: &Directory) -> devts::Error {
    let what = match &source {
        DataError::Damaged { file, .. } if file == backup::FILE || file == RECEIVED => {
            let text = backup::DAMAGED;
            return devts::Error::msg(format!("`{}` {text}", path.join(file).display()));
        }
        DataError::Damaged { file, at } => format!("`{file}` is damaged at byte {at}"),
        DataError::Incomplete { file } => format!("`{file}` or its end is missing"),
        _ => return JoinError::Data { directory: path.clone(), source }.into(),
    };
    devts::Error::msg(format!(
        "data in {}: {what}. Start this node with an empty directory, and it will get the data from the other \
         nodes. If it is the only one, keep these files, and restore a backup",
        path.display()
    ))
}
