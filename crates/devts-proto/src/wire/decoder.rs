//! Splits a link's byte stream into frames, validating their length, type and checksum. Also limits how much
//! a peer may send before its `Hello` is accepted.

use super::{DecodeError, Frame, Hint, body, hello};
use crate::checksum::Checksum;
use crate::config::{MAX_FRAME, MAX_GREETING};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::{Buf, Bytes};

/// Size of the length field, whose value excludes the field itself.
const LENGTH: usize = 4;
/// Size of the length and type fields.
const HEADER: usize = LENGTH + 1;
/// Size of the trailing checksum.
const CRC: usize = 4;
/// The smallest value of the length field.
const MIN_LENGTH: usize = 1 + CRC;

/// An incremental frame decoder.
///
/// A frame within one pushed chunk shares that chunk's memory, and a frame that spans chunks is copied. After
/// an error, every call returns the same error.
#[derive(Debug)]
pub struct Decoder {
    checksum: Checksum,
    /// Whether checksums are ignored because the stream is encrypted.
    encrypted: bool,
    /// The chunk that is being read.
    chunk: Bytes,
    /// Chunks queued behind `chunk`.
    queued: VecDeque<Bytes>,
    /// The beginning of a frame that spans chunks. It grows with the input, not with the announced length.
    start: Vec<u8>,
    /// The bytes decoded so far, or `None` once the peer's `Hello` has been accepted.
    before_hello: Option<usize>,
    failed: Option<DecodeError>,
    /// The content of the last frame, if it was a hint.
    hint: Option<Hint>,
}

impl Decoder {
    /// Creates a decoder for a new link.
    pub fn new(checksum: Checksum) -> Decoder {
        Decoder {
            checksum,
            encrypted: false,
            chunk: Bytes::new(),
            queued: VecDeque::new(),
            start: Vec::new(),
            before_hello: Some(0),
            failed: None,
            hint: None,
        }
    }

    /// Lifts the pre-handshake size limit, after the peer's `Hello` has been accepted.
    pub fn greeted(&mut self) {
        self.before_hello = None;
    }

    /// Stops verifying checksums from the next frame on, because the stream is encrypted.
    pub fn encrypted(&mut self) {
        self.encrypted = true;
    }

    /// Adds received bytes.
    pub fn push(&mut self, bytes: Bytes) {
        if self.failed.is_some() {
            return;
        }
        if self.chunk.is_empty() { self.chunk = bytes } else { self.queued.push_back(bytes) }
    }

    /// Returns the next frame, or `None` if more bytes are needed.
    ///
    /// # Errors
    ///
    /// Fails if the bytes are not a valid frame. The link must then be closed, and every later call returns
    /// the same error.
    #[allow(
        clippy::should_implement_trait,
        reason = "unlike an iterator, this can return more frames after `None`"
    )]
    pub fn next(&mut self) -> Result<Option<Frame>, DecodeError> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        let frame = match self.take_frame() {
            Ok(Some((tag, bytes))) => {
                self.hint = Hint::decode(tag, &bytes);
                body::decode(tag, bytes).map(Some)
            }
            Ok(None) => Ok(None),
            Err(error) => Err(error),
        };
        if let Err(error) = frame {
            *self = Decoder { failed: Some(error), ..Decoder::new(self.checksum) };
        }
        frame
    }

    /// Takes the hint from the last frame that [`Decoder::next`] returned, if this version knows its type.
    pub fn take_hint(&mut self) -> Option<Hint> {
        self.hint.take()
    }

    /// Returns the type and body of the next complete frame, after verifying its checksum.
    fn take_frame(&mut self) -> Result<Option<(u8, Bytes)>, DecodeError> {
        while self.next_chunk() {
            if self.start.is_empty()
                && let Some(total) = self.announced_len(&self.chunk)?
                && total <= self.chunk.len()
            {
                return self.take_from_chunk(total).map(Some);
            }
            if let Some(total) = self.gather_frame()? {
                return self.take_gathered(total).map(Some);
            }
        }
        Ok(None)
    }

    /// Advances to the next non-empty chunk. Returns `false` if there is none.
    fn next_chunk(&mut self) -> bool {
        while self.chunk.is_empty() {
            match self.queued.pop_front() {
                Some(chunk) => self.chunk = chunk,
                None => return false,
            }
        }
        true
    }

    /// Validates and returns the total length of the frame at `start`, or `None` if its length field is
    /// incomplete.
    fn announced_len(&self, start: &[u8]) -> Result<Option<usize>, DecodeError> {
        if self.before_hello == Some(0) && hello::is_foreign(start) {
            return Err(DecodeError::NotDevts);
        }
        let Some(length) = start.first_chunk::<LENGTH>() else { return Ok(None) };
        let len = u32::from_le_bytes(*length) as usize;
        let max = if self.before_hello.is_some() { MAX_GREETING } else { MAX_FRAME };
        if len > max {
            return Err(DecodeError::FrameTooLarge { len, max });
        }
        if len < MIN_LENGTH {
            return Err(DecodeError::FrameTooShort { len });
        }
        match self.before_hello {
            Some(taken) if taken + LENGTH + len > MAX_GREETING => Err(DecodeError::GreetingTooLong),
            _ => Ok(Some(LENGTH + len)),
        }
    }

    /// Accumulates a frame that spans chunks, and returns its length once it is complete.
    fn gather_frame(&mut self) -> Result<Option<usize>, DecodeError> {
        self.gather(LENGTH);
        let Some(total) = self.announced_len(&self.start)? else { return Ok(None) };
        self.gather(total);
        // Check again, since the additional bytes may reveal a foreign protocol.
        self.announced_len(&self.start)?;
        Ok(if self.start.len() == total { Some(total) } else { None })
    }

    /// Moves bytes from the chunk to `start` until it holds `upto` bytes or the chunk is empty.
    fn gather(&mut self, upto: usize) {
        let missing = upto.saturating_sub(self.start.len()).min(self.chunk.len());
        let have = self.start.len() + missing;
        if have > self.start.capacity() {
            let capacity = upto.min(2 * have);
            self.start.reserve_exact(capacity - self.start.len());
        }
        self.start.extend_from_slice(&self.chunk[..missing]);
        self.chunk.advance(missing);
    }

    fn take_from_chunk(&mut self, total: usize) -> Result<(u8, Bytes), DecodeError> {
        let tag = self.check(&self.chunk[..total])?;
        self.chunk.advance(HEADER);
        let body = self.chunk.split_to(total - HEADER - CRC);
        self.chunk.advance(CRC);
        self.count(total);
        Ok((tag, body))
    }

    fn take_gathered(&mut self, total: usize) -> Result<(u8, Bytes), DecodeError> {
        let tag = self.check(&self.start)?;
        let mut start = core::mem::take(&mut self.start);
        start.truncate(total - CRC);
        let mut body = Bytes::from(start);
        body.advance(HEADER);
        self.count(total);
        Ok((tag, body))
    }

    /// Verifies the checksum of a complete frame, unless the stream is encrypted, and returns its type.
    fn check(&self, frame: &[u8]) -> Result<u8, DecodeError> {
        let (checked, crc) = frame.split_at(frame.len() - CRC);
        let matches = self.encrypted || crc == (self.checksum)(0, checked).to_le_bytes();
        if matches { Ok(checked[LENGTH]) } else { Err(DecodeError::Checksum) }
    }

    fn count(&mut self, total: usize) {
        self.before_hello = self.before_hello.map(|taken| taken + total);
    }
}
