//! `Backup`: a backup in memory or in a file, and the description of its contents.

use super::client::Backups;
use super::error::BackupError;
use super::progress::{INTERVAL, Progress};
use bytes::Bytes;
use devts::__private::{ErasedFuture, format_size};
use devts::rt::File;
use devts_store::__private::{Archive, Section};
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A backup of a cluster. It contains all replicated data except the sessions, and is not encrypted.
///
/// Its `Display` output has one line for each part, and one for each node kind that is left out.
#[derive(Clone)]
pub struct Backup {
    pub(super) archive: Archive,
}

// A backup only reads its file, so a panic cannot leave it inconsistent.
impl UnwindSafe for Backup {}
impl RefUnwindSafe for Backup {}

/// The data of one node kind in a [`Backup`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Part {
    /// The node kind. `None` for a file that holds a single store and does not record its kind.
    pub kind: Option<String>,
    /// The size of the data in bytes.
    pub bytes: usize,
    /// For a store, the index of the last Raft log entry that is included.
    pub index: Option<u64>,
    /// For a `Kv`, the number of keys.
    pub keys: Option<u64>,
}

/// A node kind of the cluster that a [`Backup`] does not cover, or covers only in part.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Omitted {
    /// The node kind.
    pub kind: String,
    /// Why it is left out.
    pub reason: String,
}

impl Backups {
    /// Checks a backup file of any size, without loading it into memory.
    ///
    /// The result keeps reading from `file`, which must not change meanwhile.
    /// [`take_into`](Backups::take_into) has an example.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read, or is [not a complete backup](BackupError::Damaged).
    pub async fn open(&self, file: Box<dyn File>) -> Result<Backup, BackupError> {
        self.check_file(file).await
    }

    #[inline(never)]
    fn check_file(&self, file: Box<dyn File>) -> ErasedFuture<'_, Result<Backup, BackupError>> {
        ErasedFuture::new(async move {
            let mut progress = Progress::start(self, "checking the file".into());
            let (len, file) = self.with_file(move || Ok((file.size()?, file))).await?;
            let checked = Arc::new(AtomicU64::default());
            let counter = checked.clone();
            let count = move |len| _ = counter.fetch_add(len, Ordering::Relaxed);
            let mut opened = pin!(self.with_file(move || Archive::from_file(file, count)));
            loop {
                match self.cluster.with_timeout(INTERVAL, &mut opened).await {
                    Ok(archive) => return Ok(Backup::read(archive?)),
                    Err(_) => progress.report(checked.load(Ordering::Relaxed), Some(len)),
                }
            }
        })
    }
}

impl Backup {
    pub(super) fn read(archive: Archive) -> Backup {
        Backup { archive }
    }

    /// Checks the contents of a backup file, which any release may have written.
    ///
    /// # Errors
    ///
    /// Returns [`BackupError::Damaged`] if the file is incomplete or is not a backup.
    pub fn from_bytes(file: impl Into<Bytes>) -> Result<Backup, BackupError> {
        Ok(Backup::read(Archive::from_bytes(file.into()).map_err(|_| BackupError::Damaged)?))
    }

    /// Returns the contents of the backup file.
    ///
    /// # Panics
    ///
    /// This method is meant for a backup in memory. For one that is [in a file](Backups::take_into), it
    /// blocks while it reads the whole file, and panics if that fails.
    pub fn into_bytes(self) -> Bytes {
        self.archive.into_bytes().expect("cannot read the backup file")
    }

    /// Returns what the backup contains.
    pub fn parts(&self) -> Vec<Part> {
        let states = self.archive.states.iter().map(|state| Part { index: None, ..Part::of(state) });
        self.archive.sections.iter().map(Part::of).chain(states).collect()
    }

    /// Returns the node kinds that are not included, because they keep no data or were not selected, and
    /// those whose state has gaps.
    pub fn omitted(&self) -> Vec<Omitted> {
        self.archive.omitted.iter().cloned().map(|(kind, reason)| Omitted { kind, reason }).collect()
    }
}

impl Part {
    fn of(section: &Section) -> Part {
        let number = section.first_number;
        Part {
            kind: section.kind.clone(),
            bytes: usize::try_from(section.size()).unwrap_or(usize::MAX),
            index: number.filter(|_| section.is_store()),
            keys: number.filter(|_| !section.is_store()),
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.kind.as_deref().unwrap_or("a store"))?;
        if let Some(keys) = self.keys {
            write!(f, "{keys} keys")?;
        }
        if let Some(index) = self.index {
            write!(f, "map, leases and any state machine up to index {index}")?;
        }
        if self.keys.is_none() && self.index.is_none() {
            f.write_str("the state of these nodes")?;
        }
        write!(f, " ({})", format_size(self.bytes))
    }
}

impl fmt::Display for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.parts().into_iter().map(|part| format!("contains {part}"));
        let omitted = self.archive.omitted.iter().map(|(kind, reason)| format!("omits {kind}: {reason}"));
        f.write_str(&parts.chain(omitted).collect::<Vec<_>>().join("\n"))
    }
}

/// Leaves out the data, which contains credentials.
impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backup").field("parts", &self.parts()).field("omitted", &self.omitted()).finish()
    }
}
