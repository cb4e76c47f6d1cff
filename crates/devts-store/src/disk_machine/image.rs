//! An *image* is a snapshot as a stream of bytes, for a follower or a backup file.
//!
//! Format 1 is a sequence of frames: the [`Header`] in postcard, one for each record, and an end marker. A
//! frame has the length of its payload (4 bytes), the payload, and the CRC-32C of all lengths and payloads so
//! far (4 bytes). The end marker has the length [`END`] and no payload. Integers are little endian.
//!
//! Format 2 adds records of more than 16 MiB. The header is sent before any record is read, so it says 1, and
//! each long record announces the format itself: it starts with a frame that has the length [`LONG`], and as
//! its payload the number 2 (1 byte) and the record's length (8 bytes). Ordinary frames with its pieces
//! follow.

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
const LONG_FORMAT: u8 = 2;
const END: u32 = u32::MAX;
const LONG: u32 = u32::MAX - 1;
/// The size of the payload that follows [`LONG`].
const LONG_PAYLOAD: usize = 9;
const MAX_PAYLOAD: usize = 16 << 20;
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
    /// A long record, and how many of its bytes are encoded.
    long_record: Option<(Vec<u8>, usize)>,
    /// The unread part of the current frame.
    frame: VecDeque<u8>,
    checksum: u32,
}

impl Image {
    pub(super) fn new(snapshot: Snapshot, FilePosition { index, id, time, .. }: FilePosition) -> Image {
        let header = Header { format: FORMAT, index, id, time, estimated_len: snapshot.estimated_size };
        let mut image = Image {
            header,
            snapshot: Some(snapshot),
            long_record: None,
            frame: VecDeque::new(),
            checksum: 0,
        };
        image.add_payload(&encode(&header));
        image
    }

    /// Returns the index of the last command in the image.
    pub(crate) fn index(&self) -> u64 {
        self.header.index
    }

    pub(crate) fn estimated_len(&self) -> Option<u64> {
        self.header.estimated_len
    }

    fn add_payload(&mut self, payload: &[u8]) {
        self.add_frame(payload.len() as u32, payload);
    }

    fn add_frame(&mut self, len: u32, payload: &[u8]) {
        for part in [&len.to_le_bytes(), payload] {
            self.checksum = crc32c_append(self.checksum, part);
            self.frame.extend(part);
        }
        self.frame.extend(self.checksum.to_le_bytes());
    }

    /// After an error the image has no end marker, so it cannot be mistaken for a complete one.
    fn encode_next_frame(&mut self) -> Result<(), String> {
        if let Some((record, start)) = self.long_record.take() {
            let end = record.len().min(start + MAX_PAYLOAD);
            self.add_payload(&record[start..end]);
            self.long_record = (end < record.len()).then_some((record, end));
            return Ok(());
        }
        let Some(mut snapshot) = self.snapshot.take() else { return Ok(()) };
        let Some(record) = snapshot.next().transpose().map_err(|error| describe(&error))? else {
            self.add_frame(END, &[]);
            return Ok(());
        };
        if record.len() <= MAX_PAYLOAD {
            self.add_payload(&record);
        } else {
            self.add_frame(LONG, &[&[LONG_FORMAT][..], &(record.len() as u64).to_le_bytes()].concat());
            self.long_record = Some((record, 0));
        }
        self.snapshot = Some(snapshot);
        Ok(())
    }
}

impl Read for Image {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.frame.is_empty() {
            guard(|| self.encode_next_frame())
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
            return Err(too_new());
        }
        Ok((postcard::from_bytes(&header).map_err(|_| damaged())?, reader))
    }

    /// Returns `None` at the end marker.
    pub(super) fn next_record(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut payload = Vec::new();
        match self.read_frame(&mut payload)? {
            END => Ok(None),
            LONG => self.read_long_record(&payload).map(Some),
            _ => Ok(Some(payload)),
        }
    }

    /// The record grows with each verified piece, so a wrong length cannot cause a huge allocation.
    fn read_long_record(&mut self, announcement: &[u8]) -> io::Result<Vec<u8>> {
        let len = announcement.strip_prefix(&[LONG_FORMAT]).ok_or_else(too_new)?;
        let len = u64::from_le_bytes(len.try_into().map_err(|_| damaged())?);
        let mut record = Vec::new();
        while (record.len() as u64) < len {
            if matches!(self.read_frame(&mut record)?, END | LONG) {
                return Err(damaged());
            }
        }
        if record.len() as u64 == len { Ok(record) } else { Err(damaged()) }
    }

    /// Appends the payload of the next frame to `out`, and returns the frame's length field.
    fn read_frame(&mut self, out: &mut Vec<u8>) -> io::Result<u32> {
        let len = self.read_number()?;
        let payload_len = match len {
            END => 0,
            LONG => LONG_PAYLOAD,
            len if len as usize <= MAX_PAYLOAD => len as usize,
            _ => return Err(damaged()),
        };
        let start = out.len();
        out.resize(start + payload_len, 0);
        self.source.read_exact(&mut out[start..])?;
        self.checksum = crc32c_append(crc32c_append(self.checksum, &len.to_le_bytes()), &out[start..]);
        if self.read_number()? == self.checksum { Ok(len) } else { Err(damaged()) }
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

fn too_new() -> io::Error {
    io::Error::other("a newer release of devts has written the snapshot")
}
