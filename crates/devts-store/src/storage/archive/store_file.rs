//! `StoreFile`: produces a file of format 1 or 4 piece by piece. That is how a store travels between nodes.

use super::header::Head;
use super::{PIECE, for_each_piece};
use crate::storage::activity::Activity;
use crate::storage::blob::Blob;
use crate::support::hash::Hasher;
use bytes::Bytes;
use std::collections::VecDeque;
use std::fmt;
use std::io::{self, Cursor, Read};

/// The CRC-32C of any bytes that end with their own CRC-32C. A file of format 4 can therefore send its header
/// before the image has been read.
const CRC_RESIDUE: u64 = 0x4867_4bc7;

/// A backup file with one store. All methods block.
pub struct StoreFile {
    content: Box<dyn Read + Send>,
    estimated_len: Option<u64>,
    /// Advances within a piece too, which can consist of many slow records.
    pub(crate) activity: Activity,
}

impl StoreFile {
    /// Wraps a section without an image. This reads the section once, because its hash comes first.
    pub(crate) fn without_image(section: Vec<Blob>) -> io::Result<StoreFile> {
        let mut hash = Hasher::default();
        for blob in &section {
            for_each_piece(blob.clone(), |piece| hash.update(piece))?;
        }
        let len = section.iter().map(Blob::len).sum();
        Ok(StoreFile::new(Head::Store.header(hash.finish()), Blobs(section.into()), Some(len)))
    }

    /// Makes a section from the encoded index and map in `start`, and from an image.
    pub(crate) fn with_image(
        start: Vec<Blob>,
        image: impl Read + Send + 'static,
        image_len: Option<u64>,
    ) -> StoreFile {
        let len = image_len.map(|len| len.saturating_add(start.iter().map(Blob::len).sum()));
        let section = WithCrc { data: Blobs(start.into()).chain(image), crc: 0, end: None };
        StoreFile::sealed(section, len)
    }

    /// Wraps a section that ends with an image and a CRC.
    pub(super) fn sealed(section: impl Read + Send + 'static, len: Option<u64>) -> StoreFile {
        StoreFile::new(Head::DiskStore.header(CRC_RESIDUE), section, len)
    }

    fn new(header: Vec<u8>, section: impl Read + Send + 'static, estimated_len: Option<u64>) -> StoreFile {
        let activity = Activity::default();
        let content = Box::new(Cursor::new(header).chain(activity.watch_reader(section)));
        StoreFile { content, estimated_len, activity }
    }

    pub fn estimated_len(&self) -> Option<u64> {
        self.estimated_len
    }

    /// Returns the next piece, and whether it is the last one, which may be empty.
    pub fn next_piece(&mut self) -> io::Result<(Bytes, bool)> {
        let mut piece = Vec::with_capacity(PIECE);
        let len = self.content.by_ref().take(PIECE as u64).read_to_end(&mut piece)?;
        Ok((piece.into(), len < PIECE))
    }
}

impl fmt::Debug for StoreFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreFile").finish_non_exhaustive()
    }
}

/// Reads blobs one after the other.
struct Blobs(VecDeque<Blob>);

impl Read for Blobs {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.0.front().is_some_and(Blob::is_empty) {
            self.0.pop_front();
        }
        self.0.front_mut().map_or(Ok(0), |blob| blob.read(out))
    }
}

/// Reads `data`, and then its CRC-32C.
struct WithCrc<R> {
    data: R,
    crc: u32,
    end: Option<Cursor<[u8; 4]>>,
}

impl<R: Read> Read for WithCrc<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if let Some(end) = &mut self.end {
            return end.read(out);
        }
        let len = self.data.read(out)?;
        if len == 0 && !out.is_empty() {
            return self.end.insert(Cursor::new(self.crc.to_le_bytes())).read(out);
        }
        self.crc = crc32c::crc32c_append(self.crc, &out[..len]);
        Ok(len)
    }
}
