//! `IncomingBackup`: the file into which a node receives an uploaded backup. All of this blocks.

use super::appender::Appender;
use super::archive::Archive;
use super::archive::header::Verifier;
use super::backup::RECEIVED;
use super::lost_store;
use super::record::DiskId;
use super::temporary::{Purpose, TemporaryFile, TemporaryFiles};
use std::collections::BTreeSet;
use std::io;

/// A temporary file, which is removed when this is dropped.
#[derive(Debug)]
pub(crate) struct IncomingBackup {
    file: TemporaryFile,
    appender: Appender,
    verifier: Verifier,
    /// Whether this binary is known to be able to start a store from the file.
    pub(crate) is_checked: bool,
}

impl IncomingBackup {
    pub(crate) fn create(files: &TemporaryFiles, id: u64) -> io::Result<IncomingBackup> {
        let (file, appender) = files.create(Purpose::Upload, id)?;
        Ok(IncomingBackup { file, appender, verifier: Verifier::default(), is_checked: false })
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
            Some(founders) => lost_store::save(self.file.disk(), founders)?,
            None => lost_store::remove(self.file.disk()),
        }
        self.file.persist(RECEIVED)
    }
}
