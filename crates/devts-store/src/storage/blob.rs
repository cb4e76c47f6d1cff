//! `Blob`: immutable bytes that may be too large for memory.

use bytes::Bytes;
use devts::rt::File;
use std::io::{self, Read};
use std::ops::Range;
use std::sync::Arc;

/// An encoded state of at least this size is kept in a file.
pub(crate) const LARGE: u64 = 4 << 20;

/// Bytes in memory, or a range of a file. Clones share them.
///
/// Reading consumes a blob from the front, as it does a slice. It may block, and is not buffered.
#[derive(Clone, Debug)]
pub(crate) enum Blob {
    Memory(Bytes),
    File(Arc<dyn File>, Range<u64>),
}

impl Blob {
    /// Returns the content of a file. One without random access is loaded now, instead of at every read.
    pub(crate) fn of_file(file: Arc<dyn File>) -> io::Result<Blob> {
        match file.has_random_access() {
            true => file.size().map(|len| Blob::File(file, 0..len)),
            false => file.read().map(|content| Blob::Memory(content.into())),
        }
    }

    pub(crate) fn len(&self) -> u64 {
        match self {
            Blob::Memory(bytes) => bytes.len() as u64,
            Blob::File(_, range) => range.end - range.start,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Removes up to `len` bytes from the front and returns them, without any I/O.
    pub(crate) fn split_to(&mut self, len: u64) -> Blob {
        let len = len.min(self.len());
        match self {
            Blob::Memory(bytes) => Blob::Memory(bytes.split_to(len as usize)),
            Blob::File(file, range) => {
                range.start += len;
                Blob::File(file.clone(), range.start - len..range.start)
            }
        }
    }

    /// Returns all bytes. This blocks if they are in a file.
    pub(crate) fn into_bytes(mut self) -> io::Result<Bytes> {
        if let Blob::Memory(bytes) = self {
            return Ok(bytes);
        }
        let mut bytes = vec![0; usize::try_from(self.len()).map_err(io::Error::other)?];
        self.read_exact(&mut bytes)?;
        Ok(bytes.into())
    }
}

impl Default for Blob {
    fn default() -> Blob {
        Blob::Memory(Bytes::new())
    }
}

/// A comparison does no I/O, so a range of a file equals only the same range of the same handle.
impl PartialEq for Blob {
    fn eq(&self, other: &Blob) -> bool {
        match (self, other) {
            (Blob::Memory(bytes), Blob::Memory(other)) => bytes == other,
            (Blob::File(file, range), Blob::File(other, other_range)) => {
                Arc::ptr_eq(file, other) && range == other_range
            }
            _ => false,
        }
    }
}

impl Eq for Blob {}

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
