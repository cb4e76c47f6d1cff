//! The backup file: its format, and how a new store is restored from it.
//!
//! Unlike a copy of a data directory, the file contains no Raft votes, so restoring it cannot cast a vote
//! twice.

use super::map::Map;
use super::record::{Position, Saved, encode};
use crate::hash::hash_bytes;
use bytes::Bytes;
use devts::Cluster;
use devts::data::{DataError, Identity};
use devts::rt::Disk;
use devts::toolkit::log_line;
use log::Level;
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::time::Duration;

/// The name of the file in a node's directory from which a new store is restored.
pub(crate) const FILE: &str = "backup";
/// The magic bytes. They are followed by a hash of the rest: the index of the last applied entry, and the
/// map.
const HEAD: &[u8; 16] = b"devts store 1\r\n\0";
/// A wall clock before this time (2020-01-01) has not been set.
const EARLIEST_VALID_TIME: Duration = Duration::from_secs(1_577_836_800);
/// Without a usable clock, a restored store skips at least this many versions.
const SKIPPED_VERSIONS: u64 = 1 << 32;
/// The size of the pieces in which a backup is transferred.
const PIECE: usize = 4 << 20;
/// How long a node keeps a partly transferred backup after the last request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// A piece of a backup.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) bytes: Bytes,
    /// The `from` of the next piece, unless this is the last.
    pub(crate) next: Option<(u64, usize)>,
}

/// A backup that another node is downloading. A node keeps only one, because it can be large.
#[derive(Debug)]
pub(crate) struct OpenBackup {
    id: u64,
    file: Bytes,
    expires_at: Duration,
}

impl OpenBackup {
    pub(crate) fn new(id: u64, file: Bytes) -> OpenBackup {
        OpenBackup { id, file, expires_at: Duration::ZERO }
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn has_expired(&self, now: Duration) -> bool {
        now >= self.expires_at
    }

    pub(crate) fn piece(&mut self, offset: usize, now: Duration) -> Piece {
        let end = self.file.len().min(offset.saturating_add(PIECE));
        let next = (end < self.file.len()).then_some((self.id, end));
        self.expires_at = if next.is_some() { now + IDLE_TIMEOUT } else { now };
        Piece { bytes: self.file.slice(offset.min(end)..end), next }
    }
}

/// Encodes a backup file.
pub(crate) fn write(index: u64, map: &Map) -> Vec<u8> {
    let mut file = encode(&(HEAD, [0_u8; 8], index, map));
    let (hash, body) = file[HEAD.len()..].split_at_mut(8);
    hash.copy_from_slice(&hash_bytes(body).to_le_bytes());
    file
}

/// The file `backup` in a store's directory.
pub(crate) struct Backup {
    /// A read error is deferred, because the file matters only if the directory holds no store yet.
    content: io::Result<Vec<u8>>,
}

/// Looks for a backup, and returns it with the identity for a new disk. The disk with the lowest id founds
/// the store, so a disk with a backup gets an id below all others.
pub(crate) fn find(disk: &dyn Disk, new: Identity) -> (Identity, Option<Backup>) {
    // A dangling symbolic link is listed but not found. The user meant to restore from it.
    let is_listed = || disk.list().is_ok_and(|names| names.iter().any(|name| name == FILE));
    match disk.read(FILE) {
        Err(error) if error.kind() == ErrorKind::IsADirectory => (new, None),
        Err(error) if error.kind() == ErrorKind::NotFound && !is_listed() => (new, None),
        content => (Identity { disk: new.disk & u64::from(u32::MAX), ..new }, Some(Backup { content })),
    }
}

impl Backup {
    /// Returns the initial state of a store that is restored from this backup at wall-clock time `now`.
    pub(crate) fn restore(self, now: Duration) -> Result<Saved, DataError> {
        let content = self.content.map_err(|source| DataError::Io { file: FILE.into(), source })?;
        let (index, map) = parse(&content).ok_or_else(|| DataError::Damaged { file: FILE.into(), at: 0 })?;
        let index = first_index(index, now);
        Ok(Saved { start: Position { term: 0, index }, applied: index, map, ..Saved::default() })
    }
}

fn parse(backup: &[u8]) -> Option<(u64, Map)> {
    let (head, rest) = backup.split_first_chunk::<16>()?;
    let (hash, body) = rest.split_first_chunk::<8>()?;
    if head != HEAD || hash_bytes(body).to_le_bytes() != *hash {
        return None;
    }
    postcard::from_bytes(body).ok()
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
pub(crate) fn check_clock(restored: &Saved, cx: &Cluster) {
    if restored.applied > micros(cx.wall()) {
        let text = "restoring a backup, but this host's clock is behind, or a clock was ahead during an earlier \
                    restore: fencing tokens may be lower than those of another restore of the same data";
        log_line(cx, Level::Warn, module_path!(), text);
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(0)
}
