//! `Appender`: writes a large file from front to back, and fsyncs it meanwhile.

use super::blob::Blob;
use devts::rt::{File, PacedWriter};
use std::io;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct Appender {
    file: Arc<dyn File>,
    len: u64,
    writer: PacedWriter,
}

impl Appender {
    /// Empties the file.
    pub(crate) fn new(file: Box<dyn File>) -> io::Result<Appender> {
        file.set_len(0)?;
        Ok(Appender { file: file.into(), len: 0, writer: PacedWriter::default() })
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.writer.write_at(&*self.file, self.len, bytes)?;
        self.len += bytes.len() as u64;
        Ok(())
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.writer.is_synced()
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
