//! Writes a checkpoint of a journal and removes the segments that it replaces.

use super::directory::{Locked, create_with};
use super::format::{FRAME, Header, MAX_PAYLOAD, checksum, head};
use super::names::{number, state_name};
use devts_rt::{Disk, File, PacedWriter};
use postcard::SerializerError;
use postcard::ser_flavors::Flavor;
use serde::Serialize;
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::sync::Arc;

/// The size of one write. An allocator would retain a buffer of several MiB, once for each disk thread.
const BUFFER: usize = 256 << 10;

/// A checkpoint that has been started, but not written yet.
///
/// It can be stored while the journal continues to accept records. It shares the directory lock, so the
/// directory cannot be reopened until the checkpoint is stored or dropped.
#[derive(Debug)]
pub struct Checkpoint {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) header: Header,
    pub(super) number: u64,
    pub(super) _lock: Arc<Locked>,
}

impl Checkpoint {
    /// Stores the state and removes the records that it replaces.
    ///
    /// # Errors
    /// Fails if the state cannot be written. The records are kept in that case, and the journal remains
    /// usable.
    pub fn store(self, state: &[u8]) -> io::Result<()> {
        self.store_with(&|payload| payload.add(state))
    }

    /// Like [`store`](Checkpoint::store), but streams the state to disk in postcard, without buffering the
    /// whole encoding in memory.
    ///
    /// # Errors
    /// Fails like [`store`](Checkpoint::store), and also if the state cannot be serialized.
    pub fn store_encoded(self, state: &impl Serialize) -> io::Result<()> {
        self.store_with(&|payload| {
            postcard::serialize_with_flavor(state, payload).map_err(|error| match error {
                SerializerError::PushError(error) => error,
                _ => io::Error::other("the `Serialize` of the state has failed"),
            })
        })
    }

    /// Like [`store`](Checkpoint::store), for a state that is the concatenation of these readers.
    #[doc(hidden)]
    pub fn store_pieces(self, pieces: &[impl io::Read + Clone]) -> io::Result<()> {
        self.store_with(&|payload| {
            let mut buffer = vec![0; BUFFER];
            for mut piece in pieces.iter().cloned() {
                while let len @ 1.. = piece.read(&mut buffer)? {
                    payload.add(&buffer[..len])?;
                }
            }
            Ok(())
        })
    }

    fn store_with(self, write: &dyn Fn(&mut Payload<'_>) -> io::Result<()>) -> io::Result<()> {
        let header = self.header.encode(self.number);
        let frame = header.len() as u64;
        create_with(&*self.disk, &state_name(self.number), &|file| {
            let start = frame + FRAME as u64;
            let sum = checksum(self.number, frame, &[]);
            let writer = PacedWriter::default();
            let mut payload = Payload { file, writer, start, written: 0, sum, chunk: Vec::new() };
            write(&mut payload)?;
            payload.write()?;
            // The frame header holds the payload's length and checksum, so it is written last.
            let head = head(self.number, frame, payload.written, payload.sum);
            file.write_at(0, &[&header[..], head.as_flattened()].concat())
        })?;
        self.remove_earlier()
    }

    fn remove_earlier(&self) -> io::Result<()> {
        for name in self.disk.list()? {
            if number(&name).is_some_and(|number| number < self.number) {
                // A concurrent checkpoint may already have removed the file.
                self.disk.remove(&name).or_else(|error| match error.kind() {
                    ErrorKind::NotFound => Ok(()),
                    _ => Err(error),
                })?;
            }
        }
        self.disk.sync() // without this, a power loss could bring the removed files back
    }
}

/// The payload of a frame that is being written.
struct Payload<'a> {
    file: &'a dyn File,
    writer: PacedWriter,
    /// The offset of the payload in the file.
    start: u64,
    /// The number of bytes written so far. `sum` is their checksum.
    written: usize,
    sum: u32,
    chunk: Vec<u8>,
}

impl Payload<'_> {
    fn add(&mut self, bytes: &[u8]) -> io::Result<()> {
        if bytes.len() > MAX_PAYLOAD - self.written - self.chunk.len() {
            return Err(io::Error::new(
                ErrorKind::FileTooLarge,
                "the state exceeds the checkpoint limit of 4 GiB",
            ));
        }
        for bytes in bytes.chunks(BUFFER) {
            if self.chunk.len() + bytes.len() > BUFFER {
                self.write()?;
            }
            self.chunk.extend_from_slice(bytes);
        }
        Ok(())
    }

    fn write(&mut self) -> io::Result<()> {
        self.writer.write_at(self.file, self.start + self.written as u64, &self.chunk)?;
        self.sum = crc32c::crc32c_append(self.sum, &self.chunk);
        self.written += self.chunk.len();
        self.chunk.clear();
        Ok(())
    }
}

impl Flavor for &mut Payload<'_> {
    type Output = ();
    type PushError = io::Error;
    type FinalizeError = Infallible;

    fn try_push(&mut self, byte: u8) -> io::Result<()> {
        self.add(&[byte])
    }

    fn try_extend(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.add(bytes)
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}
