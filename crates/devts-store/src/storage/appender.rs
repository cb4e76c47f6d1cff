//! `Appender`: writes a large file from front to back.

use super::blob::Blob;
use devts::rt::File;
use std::io;
use std::sync::Arc;

/// A concurrent fsync of a journal may have to wait for all pending writes on its disk, so more unsynced
/// data than this would delay commits.
const MAX_UNSYNCED: u64 = 8 << 20;

#[derive(Debug)]
pub(crate) struct Appender {
    file: Arc<dyn File>,
    len: u64,
    synced: u64,
}

impl Appender {
    /// Empties the file.
    pub(crate) fn new(file: Box<dyn File>) -> io::Result<Appender> {
        file.set_len(0)?;
        Ok(Appender { file: file.into(), len: 0, synced: 0 })
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(self.len, bytes)?;
        self.len += bytes.len() as u64;
        if self.len - self.synced >= MAX_UNSYNCED {
            self.file.sync()?;
            self.synced = self.len;
        }
        Ok(())
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.synced == self.len
    }

    pub(crate) fn file(&self) -> &dyn File {
        &*self.file
    }

    /// Fsyncs the file, and returns its content.
    pub(crate) fn finish(&self) -> io::Result<Blob> {
        self.file.sync()?;
        Blob::of_file(self.file.clone())
    }
}
