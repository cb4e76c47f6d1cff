//! `ArchiveWriter`: writes a file of format 2, 3 or 5 piece by piece.

use super::header::{HEADER_LEN, Head, Verifier};
use super::{Archive, Contents, KV, Section, TAIL_2, TAIL_3, TAIL_5};
use crate::storage::appender::Appender;
use crate::storage::blob::Blob;
use crate::storage::record::encode;
use crate::support::hash::Hasher;
use devts::rt::File;
use std::io;
use std::mem::take;

/// A backup file that is being written. All methods block.
#[derive(Debug)]
pub struct ArchiveWriter {
    output: Output,
    // The format, and with it the type of the checksum, is known only after the last section.
    hash: Hasher,
    crc: u32,
    /// The kind and the length of each completed section, and whether it has an image.
    sections: Vec<((String, u64), bool)>,
    /// The kind and the length of each state.
    states: Vec<(String, u64)>,
    section_len: u64,
    /// Checks the file of the store that is being added.
    store: Verifier,
}

#[derive(Debug)]
enum Output {
    Memory(Vec<u8>),
    File(Appender),
}

impl ArchiveWriter {
    /// Starts a backup in `file`, or else in memory. Its header is invalid until it is finished.
    pub fn new(file: Option<Box<dyn File>>) -> io::Result<ArchiveWriter> {
        let output = match file {
            Some(file) => Output::File(start_file(file)?),
            None => Output::Memory(vec![0; HEADER_LEN]),
        };
        let hash = Hasher::default();
        Ok(ArchiveWriter {
            output,
            hash,
            crc: 0,
            sections: Vec::new(),
            states: Vec::new(),
            section_len: 0,
            store: Verifier::default(),
        })
    }

    /// Adds the section of a `Kv`.
    pub fn add_map(&mut self, kind: String, data: &[u8]) -> io::Result<()> {
        data.chunks(super::PIECE).try_for_each(|piece| self.append(piece))?;
        self.sections.push(((kind, take(&mut self.section_len)), false));
        Ok(())
    }

    /// Adds the state of a user's node. No store or map may follow.
    pub fn add_state(&mut self, kind: String, data: &[u8]) -> io::Result<()> {
        data.chunks(super::PIECE).try_for_each(|piece| self.append(piece))?;
        self.states.push((kind, take(&mut self.section_len)));
        Ok(())
    }

    /// Adds the next piece of a [`StoreFile`](super::StoreFile).
    pub fn add_store_piece(&mut self, piece: &[u8]) -> io::Result<()> {
        let data = self.store.update(piece);
        self.append(data)
    }

    /// Completes the section of a store. Fails with `InvalidData` unless its pieces were a complete file.
    pub fn end_store(&mut self, kind: String) -> io::Result<()> {
        let has_image = take(&mut self.store).finish()? == Head::DiskStore;
        self.sections.push(((kind, take(&mut self.section_len)), has_image));
        Ok(())
    }

    /// Writes the table of contents and the header, and fsyncs the file.
    pub fn finish(mut self, omitted: Vec<(String, String)>) -> io::Result<Archive> {
        let (sections, images): (Vec<_>, Vec<_>) = take(&mut self.sections).into_iter().unzip();
        let starts_with_map = sections.first().is_none_or(|(kind, _)| Section::is_map_kind(kind));
        let has_named_map = sections.iter().any(|(kind, _)| Section::is_map_kind(kind) && kind != KV);
        let contents = Contents { sections, omitted };
        let header = if images.contains(&true) {
            self.append_table(&encode(&(contents, images)), TAIL_5)?;
            Head::DiskArchive.header(self.crc.into())
        } else {
            self.append_table(&encode(&contents), if has_named_map { TAIL_3 } else { TAIL_2 })?;
            let head = if starts_with_map { Head::Kv } else { Head::Store };
            head.header(self.hash.finish())
        };
        let file = match self.output {
            Output::Memory(mut file) => {
                file[..HEADER_LEN].copy_from_slice(&header);
                Blob::Memory(file.into())
            }
            Output::File(appender) => {
                appender.file().write_at(0, &header)?;
                appender.finish()?
            }
        };
        Archive::parse(file)?.record_crcs()
    }

    fn append_table(&mut self, table: &[u8], tail: &[u8]) -> io::Result<()> {
        let states = if self.states.is_empty() { Vec::new() } else { encode(&self.states) };
        let len = (table.len() + states.len()) as u64;
        self.append(&[table, &states, &len.to_le_bytes(), tail].concat())
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hash.update(bytes);
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        self.section_len += bytes.len() as u64;
        match &mut self.output {
            Output::Memory(file) => file.extend_from_slice(bytes),
            Output::File(appender) => appender.append(bytes)?,
        }
        Ok(())
    }
}

/// Reserves the header. A write-only file fails here, rather than after the whole transfer.
fn start_file(file: Box<dyn File>) -> io::Result<Appender> {
    let mut appender = Appender::new(file)?;
    appender.append(&[0; HEADER_LEN])?;
    appender.file().read_into(0, &mut [0; HEADER_LEN]).map_err(|error| {
        io::Error::new(error.kind(), format!("{error}: open the file for both reading and writing"))
    })?;
    Ok(appender)
}
