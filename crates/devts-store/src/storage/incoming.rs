//! `IncomingBackup`: the file into which a node receives an uploaded backup. All of this blocks.

use super::appender::Appender;
use super::archive::Archive;
use super::archive::header::Verifier;
use super::backup::RECEIVED;
use super::lost_store;
use super::record::DiskId;
use devts::rt::Disk;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

const SUFFIX: &str = ".new";

/// A temporary file, which is removed when this is dropped.
#[derive(Debug)]
pub(crate) struct IncomingBackup {
    disk: Arc<dyn Disk>,
    name: String,
    appender: Appender,
    verifier: Verifier,
    /// Whether this binary is known to be able to start a store from the file.
    pub(crate) is_checked: bool,
}

impl IncomingBackup {
    /// Each upload needs its own `id`, because the file of the previous one is removed concurrently.
    pub(crate) fn create(disk: Arc<dyn Disk>, id: u64) -> io::Result<IncomingBackup> {
        let name = format!("{RECEIVED}.{id:016x}{SUFFIX}");
        let appender = Appender::new(disk.open(&name)?)?;
        Ok(IncomingBackup { disk, name, appender, verifier: Verifier::default(), is_checked: false })
    }

    pub(crate) fn append(&mut self, piece: &[u8]) -> io::Result<()> {
        self.is_checked &= piece.is_empty();
        self.verifier.update(piece);
        self.appender.append(piece)
    }

    /// Checks that the file is complete, and fsyncs it.
    pub(crate) fn finish(&self) -> io::Result<Archive> {
        self.verifier.finish()?;
        Archive::parse(self.appender.finish()?)
    }

    /// Makes the finished file the backup that this directory restores, atomically and durably.
    /// In a recovery, `lost` has the founders of the store that the backup is from.
    pub(crate) fn keep(self, lost: Option<&BTreeSet<DiskId>>) -> io::Result<()> {
        match lost {
            Some(founders) => lost_store::save(&*self.disk, founders)?,
            None => lost_store::remove(&*self.disk),
        }
        self.disk.rename(&self.name, RECEIVED)?;
        self.disk.sync()
    }
}

impl Drop for IncomingBackup {
    fn drop(&mut self) {
        _ = self.disk.remove(&self.name); // after a failure, the next start retries
    }
}

/// Removes the uploads that a crash has interrupted. The caller must hold the directory lock.
pub(crate) fn remove_partial_uploads(disk: &dyn Disk) {
    for name in disk.list().unwrap_or_default() {
        if name.starts_with(RECEIVED) && name.ends_with(SUFFIX) {
            _ = disk.remove(&name);
        }
    }
}
