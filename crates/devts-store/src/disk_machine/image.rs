//! An *image* is a snapshot as a stream of bytes, for a follower or a backup file.
//!
//! Format 1 is a sequence of frames: the [`Header`] in postcard, one for each record, and an end marker. A
//! frame has the length of its payload (4 bytes), the payload, and the CRC-32C of all lengths and payloads so
//! far (4 bytes). The end marker has the length [`END`] and no payload. Integers are little endian.

use super::erased::describe;
use super::position::FilePosition;
use super::snapshot::Snapshot;
use crate::machine::format::guard;
use crate::storage::record::encode;
use crc32c::crc32c_append;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::fmt;
use std::io::{self, Read};
use std::time::Duration;

const FORMAT: u8 = 1;
const END: u32 = u32::MAX;
const MAX_RECORD: usize = 16 << 20;
/// The bytes that a frame adds to its payload.
pub(super) const FRAMING: usize = 8;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Header {
    format: u8,
    /// The index, the id and the time of the last command in the image.
    pub(super) index: u64,
    pub(super) id: u64,
    pub(super) time: Duration,
    pub(crate) estimated_len: Option<u64>,
}

/// Encodes a snapshot as it is read. Reading and dropping it both run the user's code, and may block.
pub(crate) struct Image {
    header: Header,
    /// `None` after the last record, so that the engine is released as early as possible.
    snapshot: Option<Snapshot>,
    /// The unread part of the current frame.
    frame: VecDeque<u8>,
    checksum: u32,
}

impl Image {
    pub(super) fn new(snapshot: Snapshot, FilePosition { index, id, time, .. }: FilePosition) -> Image {
        let header = Header { format: FORMAT, index, id, time, estimated_len: snapshot.estimated_size };
        let mut image = Image { header, snapshot: Some(snapshot), frame: VecDeque::new(), checksum: 0 };
        image.add_frame(Some(&encode(&header)));
        image
    }

    /// Returns the index of the last command in the image.
    pub(crate) fn index(&self) -> u64 {
        self.header.index
    }

    pub(crate) fn estimated_len(&self) -> Option<u64> {
        self.header.estimated_len
    }

    /// Adds a frame, or the end marker for `None`.
    fn add_frame(&mut self, payload: Option<&[u8]>) {
        let len = payload.map_or(END, |payload| payload.len() as u32);
        for part in [&len.to_le_bytes(), payload.unwrap_or_default()] {
            self.checksum = crc32c_append(self.checksum, part);
            self.frame.extend(part);
        }
        self.frame.extend(self.checksum.to_le_bytes());
    }

    /// After an error the image has no end marker, so it cannot be mistaken for a complete one.
    fn encode_next_record(&mut self) -> Result<(), String> {
        let Some(mut snapshot) = self.snapshot.take() else { return Ok(()) };
        let record = snapshot.next().transpose().map_err(|error| describe(&error))?;
        if let Some(record) = record.as_ref().filter(|record| record.len() > MAX_RECORD) {
            return Err(format!("a record has {} bytes, and the limit is 16 MiB: split it", record.len()));
        }
        self.add_frame(record.as_deref());
        self.snapshot = record.map(|_| snapshot);
        Ok(())
    }
}

impl Read for Image {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.frame.is_empty() {
            guard(|| self.encode_next_record())
                .map_err(|why| io::Error::other(format!("cannot read the machine's snapshot: {why}")))?;
        }
        self.frame.read(out)
    }
}

impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Image").field(&self.header).finish()
    }
}

/// Decodes an image, and verifies each record before it returns it.
pub(crate) struct ImageReader<R> {
    source: R,
    checksum: u32,
}

impl<R: Read> ImageReader<R> {
    pub(crate) fn open(source: R) -> io::Result<(Header, ImageReader<R>)> {
        let mut reader = ImageReader { source, checksum: 0 };
        let header = reader.next_record()?.ok_or_else(damaged)?;
        if header.first() != Some(&FORMAT) {
            return Err(io::Error::other("a newer release of devts has written the snapshot"));
        }
        Ok((postcard::from_bytes(&header).map_err(|_| damaged())?, reader))
    }

    /// Returns `None` at the end marker.
    pub(super) fn next_record(&mut self) -> io::Result<Option<Vec<u8>>> {
        let len = self.read_number()?;
        let mut payload = match len {
            END => Vec::new(),
            len if len as usize <= MAX_RECORD => vec![0; len as usize],
            _ => return Err(damaged()),
        };
        self.source.read_exact(&mut payload)?;
        self.checksum = crc32c_append(crc32c_append(self.checksum, &len.to_le_bytes()), &payload);
        if self.read_number()? != self.checksum {
            return Err(damaged());
        }
        Ok((len != END).then_some(payload))
    }

    fn read_number(&mut self) -> io::Result<u32> {
        let mut bytes = [0; 4];
        self.source.read_exact(&mut bytes)?;
        Ok(u32::from_le_bytes(bytes))
    }
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the snapshot is damaged")
}
