//! The container format of a backup file, which holds the data of one or several node kinds.
//!
//! | bytes | content |
//! |---|---|
//! | 24 | the [header] |
//! | | the data of the sections |
//! | | in formats 2, 3 and 5: [`Contents`] in postcard, its length in 8 bytes, and 16 bytes such as [`TAIL_2`] |
//!
//! Format 1 has one section, of a store whose kind it does not name. Format 2 has its table of contents at
//! the end because readers of format 1 ignore what follows their section. They can therefore still restore
//! the first store after a rollback.
//!
//! Format 3 adds the sections of named maps, which would be stores in format 2. It is written only if there
//! is such a section.
//!
//! Formats 4 and 5 take the place of formats 1 and 3 if a store has a disk machine. The section of such a
//! store ends with the machine's image and the CRC-32C of the section. In format 5, the table of contents
//! ends with a list that says for each section whether it has an image.
//!
//! The states of users' nodes follow the other sections, and each has a format number of its own. Their kinds
//! and lengths are a further list at the end of the table of contents, which is absent if there are none.
//! Files of 0.1.2 to 0.1.6 also list each state among the omitted kinds, with the reason [`NOT_OMITTED`].
//! The reader drops those entries.
//!
//! A file can be larger than memory, so everything here works in pieces, and blocks.

#![allow(missing_docs, clippy::missing_errors_doc, reason = "these items are public only for `devts-nodes`")]

pub(crate) mod header;
mod store_file;
#[cfg(test)]
mod tests;
mod writer;

pub use store_file::StoreFile;
pub use writer::ArchiveWriter;

use super::blob::Blob;
use super::parser::Parser;
use bytes::{Buf, Bytes};
use devts::rt::File;
use header::{HEADER_LEN, Head, Verifier, damaged};
use serde::{Deserialize, Serialize};
use std::io::{self, Read};

/// The size of the pieces in which a backup is read and transferred.
const PIECE: usize = 1 << 20;
/// A file of format 1 ends with a varint, whose last byte is below 0x80. All tails end with 0xff.
const TAIL_2: &[u8] = b"devts backup 2\0\xff";
const TAIL_3: &[u8] = b"devts backup 3\0\xff";
const TAIL_5: &[u8] = b"devts backup 5\0\xff";
/// Limits the allocation for a table of contents whose length is wrong.
const MAX_TABLE_LEN: u64 = 16 << 20;
const NOT_OMITTED: &str = "the file has their state, but only devts 0.1.2 or later can restore it";
/// The kind of the section that holds the map of the unnamed `Kv` nodes.
pub const KV: &str = "kv";
/// The node kind of a store without a state machine.
pub(crate) const STORE: &str = "raft-store";

/// Returns whether nodes of this kind belong to a store, with or without a state machine or a name.
pub(crate) fn is_store_kind(kind: &str) -> bool {
    kind.strip_prefix(STORE).is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '#']))
}

/// The data of one node kind.
#[derive(Clone, Debug)]
pub struct Section {
    /// `None` in formats 1 and 4.
    pub kind: Option<String>,
    /// The section of a store starts with its index, and that of a `Kv` with the length of its list.
    pub first_number: Option<u64>,
    pub(super) data: Blob,
    pub(super) has_image: bool,
    /// See [`Archive::record_crcs`].
    crc: Option<u32>,
}

impl Section {
    fn new(kind: Option<String>, data: Blob, has_image: bool) -> io::Result<Section> {
        let first_number = match Parser::new(&mut data.clone()).value() {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => None,
            number => Some(number?),
        };
        Ok(Section { kind, first_number, data, has_image, crc: None })
    }

    /// Returns whether `kind` is that of a `Kv`, with or without a name. The kind of a store can contain `#`
    /// too, in the name of its state machine.
    pub fn is_map_kind(kind: &str) -> bool {
        kind.strip_prefix(KV).is_some_and(|name| name.is_empty() || name.starts_with('#'))
    }

    pub fn is_store(&self) -> bool {
        !self.kind.as_deref().is_some_and(Section::is_map_kind)
    }

    pub fn size(&self) -> u64 {
        self.data.len()
    }

    /// Reads the whole section into memory.
    pub fn read(&self) -> io::Result<Bytes> {
        let bytes = self.data.clone().into_bytes()?;
        self.check_unchanged(&bytes.clone().into()).map(|()| bytes)
    }

    /// Returns a file with only this section, which must be that of a store.
    pub fn to_file(&self) -> io::Result<StoreFile> {
        if self.has_image {
            return Ok(StoreFile::sealed(self.data.clone(), Some(self.size())));
        }
        // The new hash is computed from the file as it is now, so check that it has not changed since it was
        // opened.
        let file = StoreFile::without_image(vec![self.data.clone()])?;
        self.check_unchanged(&self.data).map(|()| file)
    }

    fn check_unchanged(&self, data: &Blob) -> io::Result<()> {
        match self.crc {
            Some(crc) if crc != crc_of(data)? => Err(damaged()),
            _ => Ok(()),
        }
    }
}

/// The table of contents. This schema is frozen.
#[derive(Serialize, Deserialize)]
struct Contents {
    /// The kind and the length of each section.
    sections: Vec<(String, u64)>,
    omitted: Vec<(String, String)>,
}

/// The table of contents, with the lists that can follow it.
struct Table {
    contents: Contents,
    /// Whether each section has an image.
    images: Vec<bool>,
    states: Vec<(String, u64)>,
}

/// A backup file of any format. Opening one fails with `InvalidData` if it is incomplete, damaged or of a
/// later format.
#[derive(Clone, Debug)]
pub struct Archive {
    file: Blob,
    /// The stores and the maps.
    pub sections: Vec<Section>,
    /// The states of users' nodes.
    pub states: Vec<Section>,
    /// The node kinds of the cluster that are not included, each with the reason.
    pub omitted: Vec<(String, String)>,
}

impl Archive {
    /// Why a backup omits a kind that has data. A restore looks for this text, so it must not change.
    pub const UNSELECTED_DATA: &str = "it has data, but another kind was selected";

    /// Returns the omitted kinds that have had data, and so must not start empty in a restored cluster.
    /// Backups of 0.1 do not mark them, so every map and every store counts too.
    pub fn omitted_data(&self) -> impl Iterator<Item = &String> {
        let has_data = |(kind, reason): &&(String, String)| {
            reason == Archive::UNSELECTED_DATA || Section::is_map_kind(kind) || is_store_kind(kind)
        };
        self.omitted.iter().filter(has_data).map(|(kind, _)| kind)
    }

    pub fn from_bytes(file: Bytes) -> io::Result<Archive> {
        Archive::parse(file.into())?.verify(drop)
    }

    /// Opens and verifies a file. Calls `checked` with the length of each piece that it has read.
    pub fn from_file(file: Box<dyn File>, checked: impl Fn(u64)) -> io::Result<Archive> {
        Archive::parse_file(file)?.record_crcs()?.verify(checked)
    }

    /// Reads the whole file into memory.
    pub fn into_bytes(self) -> io::Result<Bytes> {
        self.file.into_bytes()
    }

    /// Lets the sections detect a later change of the file. One with an image contains its CRC already.
    fn record_crcs(mut self) -> io::Result<Archive> {
        for section in &mut self.sections {
            if !section.has_image && matches!(section.data, Blob::File(..)) {
                section.crc = Some(crc_of(&section.data)?);
            }
        }
        Ok(self)
    }

    fn verify(self, checked: impl Fn(u64)) -> io::Result<Archive> {
        let mut verifier = Verifier::default();
        for_each_piece(self.file.clone(), |piece| {
            verifier.update(piece);
            checked(piece.len() as u64);
        })?;
        verifier.finish().map(|_| self)
    }

    pub(super) fn parse_file(file: Box<dyn File>) -> io::Result<Archive> {
        Archive::parse(Blob::of_file(file.into())?)
    }

    /// Finds the sections of a file, without verifying its checksum.
    pub(super) fn parse(file: Blob) -> io::Result<Archive> {
        let mut body = file.clone();
        let head = Head::of(&body.split_to(HEADER_LEN as u64).into_bytes()?).ok_or_else(damaged)?;
        let has_tail = take_end(&mut body.clone(), 1)?.last() == TAIL_2.last();
        if head == Head::DiskStore || head == Head::Store && !has_tail {
            let sections = vec![Section::new(None, body, head == Head::DiskStore)?];
            return Ok(Archive { file, sections, states: Vec::new(), omitted: Vec::new() });
        }
        let Table { contents: Contents { sections, mut omitted }, images, states } =
            take_table(head, &mut body)?;
        omitted.retain(|(_, reason)| reason != NOT_OMITTED);
        let section = |(number, (kind, len))| match len <= body.len() {
            true => Section::new(Some(kind), body.split_to(len), images.get(number) == Some(&true)),
            false => Err(damaged()),
        };
        let first_state = sections.len();
        let mut sections =
            sections.into_iter().chain(states).enumerate().map(section).collect::<io::Result<Vec<_>>>()?;
        let states = sections.split_off(first_state);
        Ok(Archive { file, sections, states, omitted })
    }
}

/// Removes the table of contents from the end of `body`.
fn take_table(head: Head, body: &mut Blob) -> io::Result<Table> {
    let tail = take_end(body, TAIL_2.len() as u64)?;
    let len = take_end(body, 8)?.get_u64_le();
    if len > MAX_TABLE_LEN {
        return Err(damaged());
    }
    let table = take_end(body, len)?;
    let decoded = match (head, &tail[..]) {
        (Head::DiskArchive, TAIL_5) => postcard::take_from_bytes(&table),
        (Head::Store | Head::Kv, TAIL_2 | TAIL_3) => {
            postcard::take_from_bytes(&table).map(|(contents, rest)| ((contents, Vec::new()), rest))
        }
        _ => return Err(damaged()),
    };
    let ((contents, images), rest) = decoded.map_err(|_| damaged())?;
    let states =
        if rest.is_empty() { Vec::new() } else { postcard::from_bytes(rest).map_err(|_| damaged())? };
    Ok(Table { contents, images, states })
}

/// Removes the last `len` bytes of a blob, and returns them.
pub(super) fn take_end(blob: &mut Blob, len: u64) -> io::Result<Bytes> {
    let front = blob.split_to(blob.len().checked_sub(len).ok_or_else(damaged)?);
    std::mem::replace(blob, front).into_bytes()
}

fn crc_of(blob: &Blob) -> io::Result<u32> {
    let mut crc = 0;
    for_each_piece(blob.clone(), |piece| crc = crc32c::crc32c_append(crc, piece))?;
    Ok(crc)
}

fn for_each_piece(mut blob: Blob, mut visit: impl FnMut(&[u8])) -> io::Result<()> {
    let mut buffer = vec![0; blob.len().min(PIECE as u64) as usize];
    while !blob.is_empty() {
        let len = blob.read(&mut buffer)?;
        visit(&buffer[..len]);
    }
    Ok(())
}
