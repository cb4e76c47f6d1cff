//! `Blob`: immutable bytes that may be too large for memory.

use bytes::Bytes;
use devts::rt::File;
use std::io::{self, Read};
use std::ops::Range;
use std::sync::Arc;

/// Bytes in memory, or a range of a file. Clones share them.
///
/// Reading consumes a blob from the front, as it does a slice. It may block, and is not buffered.
#[derive(Clone, Debug)]
pub(crate) enum Blob {
    Memory(Bytes),
    File(Arc<dyn File>, Range<u64>),
}

impl Blob {
    pub(crate) fn len(&self) -> u64 {
        match self {
            Blob::Memory(bytes) => bytes.len() as u64,
            Blob::File(_, range) => range.end - range.start,
        }
    }
}

impl From<Bytes> for Blob {
    fn from(bytes: Bytes) -> Blob {
        Blob::Memory(bytes)
    }
}

impl Read for Blob {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let len = self.len().min(out.len() as u64) as usize;
        match self {
            Blob::Memory(bytes) => out[..len].copy_from_slice(&bytes.split_to(len)),
            Blob::File(file, range) => {
                file.read_into(range.start, &mut out[..len])?;
                range.start += len as u64;
            }
        }
        Ok(len)
    }
}
