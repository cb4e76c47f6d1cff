//! The header of a backup file: 16 bytes of text, and 8 bytes with a checksum of everything that follows.

use crate::support::hash::Hasher;
use std::io::{self, ErrorKind};

pub(crate) const HEAD_LEN: usize = 16;
pub(super) const HEADER_LEN: usize = HEAD_LEN + 8;

/// The text at the start of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Head {
    /// Formats 1 to 3, if the first section is a store.
    Store,
    /// Formats 2 and 3 otherwise.
    Kv,
    /// Format 4.
    DiskStore,
    /// Format 5.
    DiskArchive,
}

impl Head {
    pub(crate) fn of(file: &[u8]) -> Option<Head> {
        let heads = [Head::Store, Head::Kv, Head::DiskStore, Head::DiskArchive];
        heads.into_iter().find(|head| file.starts_with(head.text()))
    }

    fn text(self) -> &'static [u8; HEAD_LEN] {
        match self {
            Head::Store => b"devts store 1\r\n\0",
            Head::Kv => b"devts kv 2\r\n\0\0\0\0",
            Head::DiskStore => b"devts store 4\r\n\0",
            Head::DiskArchive => b"devts backup 5\r\n",
        }
    }

    pub(super) fn header(self, checksum: u64) -> Vec<u8> {
        [&self.text()[..], &checksum.to_le_bytes()].concat()
    }

    fn uses_crc(self) -> bool {
        matches!(self, Head::DiskStore | Head::DiskArchive)
    }
}

/// Checks a file that arrives in pieces against its header.
#[derive(Debug, Default)]
pub(crate) struct Verifier {
    header: Vec<u8>,
    hash: Hasher,
    crc: u32,
}

impl Verifier {
    /// Takes the next piece of the file, and returns the part of it that follows the header.
    pub(crate) fn update<'a>(&mut self, piece: &'a [u8]) -> &'a [u8] {
        let (header, body) = piece.split_at(piece.len().min(HEADER_LEN - self.header.len()));
        self.header.extend_from_slice(header);
        match Head::of(&self.header).is_some_and(Head::uses_crc) {
            true => self.crc = crc32c::crc32c_append(self.crc, body),
            false => self.hash.update(body),
        }
        body
    }

    /// Fails unless the pieces so far are a complete file.
    pub(crate) fn finish(&self) -> io::Result<Head> {
        let checksum = |head: Head| if head.uses_crc() { self.crc.into() } else { self.hash.finish() };
        Head::of(&self.header).filter(|head| head.header(checksum(*head)) == self.header).ok_or_else(damaged)
    }
}

/// Returns the error for a file that is incomplete, damaged or of a later format.
pub(super) fn damaged() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "the file is not a complete backup of a store: copy it again")
}
