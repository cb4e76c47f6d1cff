//! A store's section of a backup file, and how a new store is restored from it.
//!
//! Unlike a copy of a data directory, the file contains no Raft votes, so restoring it cannot cast a vote
//! twice.

use super::archive::{Archive, Section, StoreFile, take_end};
use super::blob::Blob;
use super::gaps;
use super::map::Map;
use super::parser::Parser;
use super::record::{DiskId, DurableState, Position, encode};
use crate::support::logging::log_line;
use bytes::Bytes;
use devts::Cluster;
use devts::data::DataError;
use devts::rt::{Disk, File};
use log::Level;
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::time::Duration;

/// The name of the file in a node's directory from which a new store is restored.
pub(crate) const FILE: &str = "backup";
/// The name under which a node keeps an uploaded backup, until it has joined the restored store.
pub(crate) const RECEIVED: &str = "backup.received";
/// The highest id of a disk that starts with a backup. The disk with the lowest id founds the store, and the
/// ids of all other disks are above this one.
pub(crate) const MAX_DISK_ID: DiskId = u32::MAX as DiskId;
/// The reason why a backup cannot be decoded.
pub(crate) const DAMAGED: &str = "is not a complete backup of a store: copy it again";
/// A wall clock before this time (2020-01-01) has not been set.
const EARLIEST_VALID_TIME: Duration = Duration::from_secs(1_577_836_800);
/// Without a usable clock, a restored store skips at least this many versions.
pub const SKIPPED_VERSIONS: u64 = 1 << 32;
/// How long a node keeps a partly transferred backup after the last request.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// A piece of a backup.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) bytes: Bytes,
    /// The `from` of the next piece, unless this is the last.
    pub(crate) next: Option<(u64, u64)>,
    /// The approximate length of the whole backup.
    pub(crate) estimated_len: Option<u64>,
}

/// Encodes a store's section, up to its image. `index` is that of the last entry that the section includes.
pub(crate) fn encode_start(index: u64, map: &Map) -> Vec<Blob> {
    [Blob::Memory(encode(&index).into())].into_iter().chain(map.to_blobs()).collect()
}

/// A store's data, decoded from a backup file.
pub(crate) struct StoreData {
    pub(crate) index: u64,
    pub(crate) map: Map,
    /// The state of a disk machine.
    pub(crate) image: Option<Blob>,
    pub(crate) other_kinds: OtherKinds,
}

/// The kinds with data that a backup names, apart from the store that is restored from it.
#[derive(Debug, Default)]
pub(crate) struct OtherKinds {
    pub(crate) saved: Vec<String>,
    pub(crate) omitted: Vec<String>,
}

impl StoreData {
    /// Returns the initial state of a store that is restored at wall-clock time `now`.
    pub(crate) fn restore(mut self, now: Duration) -> DurableState {
        let index = first_index(self.index, now);
        gaps::add(&mut self.map, self.index + 1..index);
        DurableState {
            start: Position { term: 0, index },
            applied: index,
            map: self.map,
            ..DurableState::default()
        }
    }
}

/// Decodes the data for a store of this kind. The error is a sentence about the file, without its subject.
pub(crate) fn select(archive: &Archive, kind: &str) -> Result<StoreData, String> {
    let selected = section_for(archive, kind)?;
    let data = decode(selected).map_err(|error| match error.kind() {
        ErrorKind::InvalidData => DAMAGED.into(),
        _ => format!("cannot be read: {error}"),
    })?;
    let is_other = |other: &&String| *other != kind && Some(*other) != selected.kind.as_ref();
    let saved = archive.sections.iter().chain(&archive.states).filter_map(|section| section.kind.as_ref());
    let saved = saved.filter(is_other).cloned().collect();
    let omitted = archive.omitted_data().filter(is_other).cloned().collect();
    Ok(StoreData { other_kinds: OtherKinds { saved, omitted }, ..data })
}

fn decode(section: &Section) -> io::Result<StoreData> {
    let mut rest = section.data.clone();
    let index = Parser::new(&mut rest).value()?;
    let map = Map::take_from(&mut rest)?;
    if section.has_image {
        take_end(&mut rest, size_of::<u32>() as u64)?; // the CRC
    }
    Ok(StoreData { index, map, image: section.has_image.then_some(rest), other_kinds: OtherKinds::default() })
}

/// Returns the section from which a store of this kind is restored.
///
/// If the file has no store of this kind, its first one is used. That is how a store gains a state machine.
/// The data of another state machine is refused when it is decoded. Stores that differ only in their names
/// would accept each other's data, so there is no such guess among several stores if one of them has a name.
fn section_for<'a>(archive: &'a Archive, kind: &str) -> Result<&'a Section, String> {
    let stores: Vec<&Section> = archive.sections.iter().filter(|section| section.is_store()).collect();
    let exact = stores.iter().find(|section| section.kind.as_deref() == Some(kind));
    let has_name = |section: &&Section| section.kind.as_ref().is_some_and(|kind| kind.contains('#'));
    let is_ambiguous = stores.len() > 1 && (kind.contains('#') || stores.iter().any(has_name));
    let section = exact.or(stores.first().filter(|_| !is_ambiguous));
    section.copied().ok_or_else(|| format!("has no store of the kind `{kind}`"))
}

/// A backup file in a store's directory.
pub(crate) struct BackupFile {
    pub(crate) name: &'static str,
    /// An error is deferred, because the file matters only if the directory holds no store yet.
    file: io::Result<Box<dyn File>>,
}

/// Looks for a backup to restore. An uploaded one takes precedence over one that was copied there.
///
/// Fails if the directory cannot be listed, because a node that overlooked its backup would start empty.
pub(crate) fn find(disk: &dyn Disk) -> Result<Option<BackupFile>, DataError> {
    let names = disk.list().map_err(|source| DataError::Io { file: "the directory".into(), source })?;
    // A dangling symbolic link is listed but not found. The user meant to restore from it.
    let is_listed = |name| names.iter().any(|listed| listed == name);
    let open = |name| match disk.open_read_only(name) {
        Err(error) if error.kind() == ErrorKind::IsADirectory => None,
        Err(error) if error.kind() == ErrorKind::NotFound && !is_listed(name) => None,
        file => Some(BackupFile { name, file }),
    };
    Ok(is_listed(RECEIVED).then_some(RECEIVED).and_then(open).or_else(|| open(FILE)))
}

impl BackupFile {
    /// Verifies the whole file.
    pub(crate) fn decode(self) -> Result<Archive, DataError> {
        self.file.and_then(|file| Archive::from_file(file, drop)).map_err(|source| match source.kind() {
            ErrorKind::InvalidData => DataError::Damaged { file: self.name.into(), at: 0 },
            _ => DataError::Io { file: self.name.into(), source },
        })
    }

    /// Returns the index of the data for a store of this kind, without reading or verifying that data.
    pub(crate) fn index(self, kind: &str) -> Option<u64> {
        section_for(&self.file.and_then(Archive::parse_file).ok()?, kind).ok()?.first_number
    }

    /// Returns the data for a store of this kind as a file of its own.
    pub(crate) fn extract(self, kind: &str) -> io::Result<StoreFile> {
        let archive = Archive::from_file(self.file?, drop)?;
        section_for(&archive, kind)
            .map_err(|why| io::Error::other(format!("`{}` {why}", self.name)))?
            .to_file()
    }
}

/// Returns the Raft log index at which a restored store starts. Versions and fencing tokens are log indexes.
///
/// The index must exceed all that were used after the backup was taken, by the original store and by every
/// earlier restore. The backup cannot know those, so the index is the wall-clock time in microseconds: no
/// store sustains a million writes per second, so no log overtakes the clock. The result stays below 2^53,
/// which JSON clients represent exactly.
fn first_index(last_in_backup: u64, now: Duration) -> u64 {
    match now >= EARLIEST_VALID_TIME && micros(now) > last_in_backup {
        true => micros(now),
        false => last_in_backup + SKIPPED_VERSIONS + micros(now),
    }
}

/// Warns if the first index of a restored store could not be taken from the clock.
pub(crate) fn check_clock(restored: &DurableState, cx: &Cluster) {
    if restored.applied > micros(cx.wall()) {
        let text = "restoring a backup, but this host's clock is behind, or a clock was ahead during an earlier \
                    restore: fencing tokens may be lower than those of another restore of the same data";
        log_line(cx, Level::Warn, text);
    }
}

/// Warns about the data in a backup file that a store cannot restore from its directory.
pub(crate) fn warn_of_other_kinds(kinds: &[String], cx: &Cluster) {
    if !kinds.is_empty() {
        let text = format!(
            "the file `{FILE}` also has data of `{}`, and this node restores only its own store. To restore \
             another kind, run `devts restore ADDRESS FILE --via KIND`",
            kinds.join("`, `")
        );
        log_line(cx, Level::Warn, text);
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(0)
}
