//! The sending side of a lane: a byte stream that is buffered until acknowledged, and can be retransmitted
//! from the peer's offset after a reconnect.

use super::receive::SessionError;
use crate::codec::put_varint;
use crate::config::MAX_RUN;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// The byte streams of a session. Each is ordered, but there is no ordering between lanes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Sends, requests and channel messages. Limited by the peer's credit.
    Calls = 0,
    /// Replies, channel credit and deadlock probes. This lane has no flow control, so a blocked handler
    /// cannot stall it.
    Replies = 1,
    /// Snapshot transfers, which have their own credit.
    Bulk = 2,
}

impl Lane {
    /// All lanes, in wire order.
    pub const ALL: [Lane; 3] = [Lane::Calls, Lane::Replies, Lane::Bulk];

    /// Converts a wire value to a lane.
    pub fn from_number(number: u8) -> Option<Lane> {
        Lane::ALL.get(usize::from(number)).copied()
    }

    /// Returns the lane's wire value.
    pub fn number(self) -> u8 {
        self as u8
    }
}

/// The size of a buffer chunk, chosen so that each chunk fits into exactly one frame.
const CHUNK_SIZE: usize = MAX_RUN;
/// Maximum size of a message's length prefix.
const MAX_PREFIX: usize = 10;
/// Number of empty chunks kept for reuse: enough for steady traffic without wasting memory in idle sessions.
const MAX_SPARE_CHUNKS: usize = 2;

#[derive(Debug)]
enum Chunk {
    Owned(Vec<u8>),
    Shared(Bytes),
}

impl Chunk {
    fn bytes(&self) -> &[u8] {
        match self {
            Chunk::Owned(bytes) => bytes,
            Chunk::Shared(bytes) => bytes,
        }
    }
}

/// The retransmission buffer of one lane.
///
/// Invariant: `first <= base <= cursor <= sent <= end`.
#[derive(Debug, Default)]
pub(super) struct SendBuffer {
    chunks: VecDeque<Chunk>,
    spare: Vec<Vec<u8>>,
    /// The offset of the first chunk.
    first: u64,
    /// All bytes before this offset are acknowledged.
    base: u64,
    /// The offset of the next byte to send.
    cursor: u64,
    /// The index and offset of a chunk at or before `cursor`, which saves searching from the front.
    at: (usize, u64),
    /// The highest offset ever transmitted. It exceeds `cursor` during a retransmission.
    sent: u64,
    /// The number of retransmitted bytes.
    resent: u64,
    end: u64,
    /// The offset up to which the peer has granted credit.
    limit: u64,
}

impl SendBuffer {
    /// Creates an empty buffer with an initial credit of `limit`.
    pub(super) fn new(limit: u64) -> SendBuffer {
        SendBuffer { limit, ..SendBuffer::default() }
    }

    /// Returns the number of unacknowledged bytes.
    pub(super) fn held(&self) -> usize {
        (self.end - self.base) as usize
    }

    pub(super) fn resent(&self) -> u64 {
        self.resent
    }

    pub(super) fn end(&self) -> u64 {
        self.end
    }

    pub(super) fn base(&self) -> u64 {
        self.base
    }

    /// Returns the offset of the next byte to send.
    pub(super) fn position(&self) -> u64 {
        self.cursor
    }

    pub(super) fn has_data(&self) -> bool {
        self.cursor < self.end.min(self.limit)
    }

    /// Appends a message, consisting of a length prefix, `fields` and `body`.
    pub(super) fn push(&mut self, fields: &[u8], body: &[u8]) {
        let len = fields.len() + body.len();
        let chunk = self.writable();
        // Slow path: the message may span several chunks.
        if len + MAX_PREFIX > CHUNK_SIZE - chunk.len() {
            let mut prefix = Vec::with_capacity(MAX_PREFIX);
            put_varint(&mut prefix, len as u64);
            return [&prefix, fields, body].into_iter().for_each(|part| self.append(part));
        }
        let before = chunk.len();
        put_varint(chunk, len as u64);
        chunk.extend_from_slice(fields);
        chunk.extend_from_slice(body);
        let added = chunk.len() - before;
        self.end += added as u64;
    }

    /// Like [`Self::push`], without copying the body.
    pub(super) fn push_shared(&mut self, fields: &[u8], body: Bytes) {
        let mut head = Vec::with_capacity(fields.len() + MAX_PREFIX);
        put_varint(&mut head, (fields.len() + body.len()) as u64);
        head.extend_from_slice(fields);
        self.end += (head.len() + body.len()) as u64;
        self.chunks.push_back(Chunk::Shared(head.into()));
        self.chunks.push_back(Chunk::Shared(body));
    }

    fn append(&mut self, mut bytes: &[u8]) {
        self.end += bytes.len() as u64;
        while !bytes.is_empty() {
            let chunk = self.writable();
            let (now, later) = bytes.split_at(bytes.len().min(CHUNK_SIZE - chunk.len()));
            chunk.extend_from_slice(now);
            bytes = later;
        }
    }

    fn writable(&mut self) -> &mut Vec<u8> {
        let full = !matches!(self.chunks.back(), Some(Chunk::Owned(last)) if last.len() < CHUNK_SIZE);
        if full {
            let empty = self.spare.pop().unwrap_or_else(|| Vec::with_capacity(CHUNK_SIZE));
            self.chunks.push_back(Chunk::Owned(empty));
        }
        match self.chunks.back_mut() {
            Some(Chunk::Owned(chunk)) => chunk,
            _ => unreachable!("the last chunk is owned, since one was added above if needed"),
        }
    }

    /// Returns up to `room` bytes at the cursor along with their offset, and advances the cursor.
    pub(super) fn next_chunk(&mut self, room: usize) -> Option<(u64, &[u8])> {
        if room == 0 || !self.has_data() {
            return None;
        }
        while self.cursor >= self.at.1 + self.chunks[self.at.0].bytes().len() as u64 {
            self.at = (self.at.0 + 1, self.at.1 + self.chunks[self.at.0].bytes().len() as u64);
        }
        let offset = self.cursor;
        let allowed = usize::try_from(self.limit - offset).unwrap_or(usize::MAX).min(room);
        let bytes = &self.chunks[self.at.0].bytes()[(offset - self.at.1) as usize..];
        let bytes = &bytes[..bytes.len().min(allowed)];
        self.cursor += bytes.len() as u64;
        // The part of this range that lies below `sent` is a retransmission.
        self.resent += self.sent.min(self.cursor).saturating_sub(offset);
        self.sent = self.sent.max(self.cursor);
        Some((offset, bytes))
    }

    /// Rejects an acknowledgement of bytes that were never sent.
    pub(super) fn check(&self, upto: u64) -> Result<(), SessionError> {
        if upto > self.sent { Err(SessionError::Acknowledgement) } else { Ok(()) }
    }

    /// Frees the bytes before `upto`, which must have passed [`Self::check`]. Stale acknowledgements are
    /// ignored.
    pub(super) fn acked(&mut self, upto: u64) {
        debug_assert!(upto <= self.sent, "acknowledgements are checked first");
        self.base = self.base.max(upto);
        // During a retransmission, skip the bytes that the peer turns out to have.
        self.cursor = self.cursor.max(self.base);
        while let Some(chunk) = self.chunks.front() {
            let next = self.first + chunk.bytes().len() as u64;
            if next > self.base {
                break;
            }
            let chunk = self.chunks.pop_front().expect("the entry was looked up above");
            self.first = next;
            // Keep the cached chunk index valid now that the front chunk is gone.
            self.at = if self.at.0 == 0 { (0, next) } else { (self.at.0 - 1, self.at.1) };
            self.recycle(chunk);
        }
    }

    fn recycle(&mut self, chunk: Chunk) {
        if let Chunk::Owned(mut bytes) = chunk
            && self.spare.len() < MAX_SPARE_CHUNKS
        {
            bytes.clear();
            self.spare.push(bytes);
        }
    }

    /// Returns the offset of the first byte that has never been transmitted.
    pub(super) fn first_unsent(&self) -> u64 {
        self.sent
    }

    /// Overwrites a varint with a value that is not greater. Returns `false` if any part of the varint has
    /// already been transmitted.
    pub(super) fn lower_varint(&mut self, varint: Range<u64>, value: u64) -> bool {
        if varint.start < self.sent {
            return false;
        }
        let mut start = self.first;
        for chunk in &mut self.chunks {
            let len = chunk.bytes().len() as u64;
            if let Chunk::Owned(bytes) = chunk {
                // Use a padded encoding of the same length, so that all later offsets stay valid.
                for at in varint.start.max(start)..varint.end.min(start + len) {
                    let digit = (value >> (7 * (at - varint.start))) as u8 & 0x7f;
                    bytes[(at - start) as usize] = if at + 1 < varint.end { digit | 0x80 } else { digit };
                }
            }
            start += len;
        }
        true
    }

    /// Rewinds the cursor to `from`, or to the oldest unacknowledged byte if that is later.
    pub(super) fn seek(&mut self, from: u64) {
        self.cursor = from.clamp(self.base, self.sent.max(self.base));
        self.at = (0, self.first);
    }

    /// Raises the credit limit. A lower value is ignored.
    pub(super) fn granted(&mut self, limit: u64) {
        self.limit = self.limit.max(limit);
    }
}
