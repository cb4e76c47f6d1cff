//! `Backup`: a backup in memory, and the description of its contents.

use super::error::BackupError;
use bytes::Bytes;
use devts::toolkit::format_size;
use devts_store::internal::{Archive, KV, Section};
use std::fmt;

/// A backup of a cluster. It contains sessions, which are credentials, and is not encrypted.
///
/// Its `Display` output has one line for each part, and one for each node kind that is left out.
#[derive(Clone)]
pub struct Backup {
    file: Bytes,
    pub(super) archive: Archive,
}

/// The data of one node kind in a [`Backup`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Part {
    /// The node kind. `None` in the result of [`RemoteStore::backup`](crate::store::RemoteStore::backup).
    pub kind: Option<String>,
    /// The size of the data in bytes.
    pub bytes: usize,
    /// For a store, the index of the last Raft log entry that is included.
    pub index: Option<u64>,
    /// For a `Kv`, the number of keys.
    pub keys: Option<u64>,
}

/// A node kind of the cluster that a [`Backup`] does not cover.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Omitted {
    /// The node kind.
    pub kind: String,
    /// Why it is left out.
    pub reason: String,
}

impl Backup {
    /// Checks the contents of a backup file, which any release may have written.
    ///
    /// # Errors
    ///
    /// Returns [`BackupError::Damaged`] if the file is incomplete or is not a backup.
    pub fn from_bytes(file: impl Into<Bytes>) -> Result<Backup, BackupError> {
        let file = file.into();
        Ok(Backup { archive: Archive::decode(&file).ok_or(BackupError::Damaged)?, file })
    }

    /// Returns the contents of the backup file.
    pub fn into_bytes(self) -> Bytes {
        self.file
    }

    /// Returns what the backup contains.
    pub fn parts(&self) -> Vec<Part> {
        self.archive.sections.iter().map(Part::of).collect()
    }

    /// Returns the node kinds that may have had data, but are not included.
    pub fn omitted(&self) -> Vec<Omitted> {
        self.archive.omitted.iter().cloned().map(|(kind, reason)| Omitted { kind, reason }).collect()
    }
}

impl Part {
    fn of(section: &Section) -> Part {
        // The section of a store starts with its index, and that of a `Kv` with the length of its list.
        let number = postcard::from_bytes::<u64>(&section.data).ok();
        Part {
            kind: section.kind.clone(),
            bytes: section.data.len(),
            index: number.filter(|_| section.is_store()),
            keys: number.filter(|_| !section.is_store()),
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.kind.as_deref().unwrap_or("a store"))?;
        if let Some(keys) = self.keys {
            let sessions = if self.kind.as_deref() == Some(KV) { ", including any sessions" } else { "" };
            write!(f, "{keys} keys{sessions}")?;
        }
        if let Some(index) = self.index {
            write!(f, "map, leases and any state machine up to index {index}")?;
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
