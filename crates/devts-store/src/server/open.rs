//! Opens a store's directory, and decodes what it holds. All of this blocks the thread.

use super::disk_id::NewDiskId;
use super::notes::Notes;
use crate::machine::erased::MachineType;
use crate::machine::replay::DecodedMachine;
use crate::raft::replica::Replica;
use crate::storage::backup::{self, BackupFile, RECEIVED};
use crate::storage::blob::Blob;
use crate::storage::encoded::EncodedMachine;
use crate::storage::incoming::remove_partial_uploads;
use crate::storage::journal::rewrite;
use crate::storage::lost_store;
use crate::storage::progress::{self, PeerProgress};
use crate::storage::record::{DiskId, DurableState, RecoveredState, read};
use crate::storage::retained::RetainedLog;
use crate::storage::scratch::{Scratch, remove_leftovers};
use bytes::Bytes;
use devts::NodeId;
use devts::data::{DataError, Identity, Journal, Owner};
use devts::rt::{Disk, is_full};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub(super) struct Opened {
    pub(super) journal: Journal,
    /// The contents of the disk, or the reason why this binary cannot use them.
    pub(super) contents: Result<Contents, String>,
    pub(super) peers: PeerProgress,
    pub(super) notes: Option<Notes>,
    /// The index of the backup that the disk is waiting to restore, or that was uploaded to it.
    pub(super) backup_index: Option<u64>,
    pub(super) has_received: bool,
    /// If a recovery has uploaded the backup, the founders of the store that it is from.
    pub(super) lost: Option<BTreeSet<DiskId>>,
    pub(super) retained: RetainedLog,
}

/// The contents of a disk, with the decoded state machine.
pub(super) enum Contents {
    Nothing,
    /// The disk belongs to no store yet, and has a backup to bootstrap one from.
    Backup {
        saved: Box<DurableState>,
        loaded: DecodedMachine,
        image: Option<Blob>,
        /// The other node kinds that the file names.
        other_kinds: Vec<String>,
    },
    Replica(Box<Replica>, DecodedMachine),
}

/// Opens the journal and decodes its contents. The data is not tied to a cluster name or a node id, only to
/// the node kind.
pub(super) fn open(
    machine_type: MachineType,
    disk: Arc<dyn Disk>,
    scratch: &Scratch,
    node: NodeId,
    new: NewDiskId,
    now: Duration,
) -> Result<Opened, DataError> {
    let owner = Owner { cluster: String::new(), kind: machine_type.kind.into(), node: None };
    let mut file = backup::find(&*disk);
    let name = file.as_ref().map(|file| file.name);
    let new = if file.is_some() { new.with_backup() } else { new };
    let identity = Identity { node, disk: new.id };
    let (mut journal, (stored, logged, archive)) =
        Journal::open_in_pieces(disk.clone(), &owner, identity, |found, checkpoint| {
            remove_partial_uploads(&*disk);
            remove_leftovers(&*disk);
            let logged = found.commits.iter().map(Bytes::len).sum();
            let stored = read(found, checkpoint.map(|(file, range)| Blob::File(file.into(), range)))?;
            let archive = file.take_if(|_| stored.is_none()).map(BackupFile::decode).transpose()?;
            Ok((stored, logged, archive))
        })?;
    if stored.is_none() && new.replaces(journal.identity().disk) {
        // A backup or a database has arrived or gone since an earlier start. With the present id, the wrong
        // disk would be the founder.
        journal.set_aside().map_err(|source| DataError::Io { file: "the directory".into(), source })?;
        drop((journal, archive));
        return open(machine_type, disk, scratch, node, new, now);
    }
    let last_index = stored
        .as_ref()
        .map_or(0, |RecoveredState { saved, .. }| saved.start.index + saved.entries.len() as u64);
    let retained = RetainedLog::open(&*disk, journal.identity().disk, last_index);
    let has_received = name == Some(RECEIVED);
    let lost = if has_received { lost_store::load(&*disk)? } else { None };
    let mut backup_index = file.filter(|_| has_received).and_then(|file| file.index(machine_type.kind));
    let contents = match (stored, archive.zip(name)) {
        (Some(mut stored), _) => load(machine_type, scratch, &mut journal, &mut stored).map(|loaded| {
            Contents::Replica(Box::new(Replica::restart(journal.identity().disk, stored, logged)), loaded)
        }),
        (None, Some((archive, name))) => {
            let data = backup::select(&archive, machine_type.kind).map_err(|why| format!("`{name}` {why}"));
            data.and_then(|mut data| {
                backup_index = Some(data.index);
                let loaded = decode(machine_type, scratch, &mut data.map.machine)?;
                let other_kinds = std::mem::take(&mut data.other_kinds);
                Ok(Contents::Backup {
                    image: data.image.take(),
                    saved: data.restore(now).into(),
                    loaded,
                    other_kinds,
                })
            })
        }
        (None, None) => Ok(Contents::Nothing),
    };
    Ok(Opened {
        notes: Notes::load(&*disk, journal.identity().disk)?,
        journal,
        contents,
        peers: progress::load(&*disk),
        backup_index,
        has_received,
        lost,
        retained,
    })
}

/// Decodes the stored state machine. If that filled in defaults from this binary, persists the result so that
/// they cannot change later.
fn load(
    machine_type: MachineType,
    scratch: &Scratch,
    journal: &mut Journal,
    stored: &mut RecoveredState,
) -> Result<DecodedMachine, String> {
    let head = stored.saved.map.machine.base().head.clone();
    let loaded = decode(machine_type, scratch, &mut stored.saved.map.machine)?;
    if stored.saved.map.machine.base().head != head {
        // On a full disk the records stay buffered, and the next commit retries them.
        if let Err(error) = rewrite(journal, stored)
            && !is_full(&error)
        {
            return Err(format!("cannot store the state of `{}`: {error}", machine_type.name));
        }
    }
    Ok(loaded)
}

/// Decodes a state machine, and detaches it from the checkpoint or backup that it was found in. That file may
/// be replaced, and its checksum cannot verify later reads of a part.
fn decode(
    machine_type: MachineType,
    scratch: &Scratch,
    encoded: &mut EncodedMachine,
) -> Result<DecodedMachine, String> {
    encoded.move_to(scratch).map_err(|error| format!("cannot read the stored state: {error}"))?;
    DecodedMachine::load(machine_type, scratch, encoded)
}
