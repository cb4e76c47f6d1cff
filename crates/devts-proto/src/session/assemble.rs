//! The receiving side of a lane, which splits the byte stream into length-prefixed messages. A message that
//! arrives in one piece is not copied.

use super::receive::SessionError;
use crate::codec::{CodecError, MAX_VARINT, varint_at};
use alloc::vec::Vec;
use bytes::{Buf, Bytes};

#[derive(Debug, Default)]
pub(super) struct Inbound {
    /// The offset after the last received byte.
    received: u64,
    /// The offset at which the incomplete or next message starts.
    boundary: u64,
    partial: Vec<u8>,
    /// The prefix length and total length of the incomplete message, once its prefix has arrived.
    expected: Option<(usize, usize)>,
    /// The last credit limit sent to the peer.
    pub(super) granted: u64,
}

impl Inbound {
    pub(super) fn received(&self) -> u64 {
        self.received
    }

    pub(super) fn boundary(&self) -> u64 {
        self.boundary
    }

    /// Returns the end offset of the incomplete message, or `None` between messages.
    pub(super) fn partial_message_end(&self) -> Option<u64> {
        if self.partial.is_empty() {
            return None;
        }
        // While the length prefix is incomplete, assume the longest prefix, so that the credit covers it.
        Some(self.boundary + self.expected.map_or(MAX_VARINT, |(_, whole)| whole) as u64)
    }

    /// Strips the already received prefix from `bytes`, which start at `offset`. Fails if `offset` is beyond
    /// the bytes received so far.
    pub(super) fn strip_duplicate_prefix(
        &self,
        offset: u64,
        mut bytes: Bytes,
    ) -> Result<Bytes, SessionError> {
        if offset > self.received || offset.checked_add(bytes.len() as u64).is_none() {
            return Err(SessionError::Gap);
        }
        let known = usize::try_from(self.received - offset).unwrap_or(usize::MAX).min(bytes.len());
        bytes.advance(known);
        Ok(bytes)
    }

    /// Takes the next message from `bytes`. If it is incomplete, buffers the bytes and returns `None`.
    pub(super) fn next(&mut self, bytes: &mut Bytes, max: usize) -> Result<Option<Bytes>, SessionError> {
        if self.partial.is_empty()
            && let Some((prefix, whole)) = prefix(bytes, max)?
            && whole <= bytes.len()
        {
            let mut message = bytes.split_to(whole);
            message.advance(prefix);
            self.received += whole as u64;
            self.boundary = self.received;
            return Ok(Some(message));
        }
        // The prefix itself may be split across frames, so read it one byte at a time.
        while self.expected.is_none() && bytes.has_remaining() {
            self.partial.push(bytes.get_u8());
            self.received += 1;
            self.expected = prefix(&self.partial, max)?;
        }
        Ok(self.expected.and_then(|(prefix, whole)| self.fill(bytes, prefix, whole)))
    }

    fn fill(&mut self, bytes: &mut Bytes, prefix: usize, whole: usize) -> Option<Bytes> {
        let missing = whole - self.partial.len();
        let taken = missing.min(bytes.len());
        // Grow with the bytes received, so that a forged length cannot cause a large allocation.
        if self.partial.capacity() - self.partial.len() < taken {
            self.partial.reserve_exact(missing.min(taken.max(self.partial.len())));
        }
        self.partial.extend_from_slice(&bytes.split_to(taken));
        self.received += taken as u64;
        if taken < missing {
            return None;
        }
        self.expected = None;
        self.boundary = self.received;
        let mut message = Bytes::from(core::mem::take(&mut self.partial));
        message.advance(prefix);
        Some(message)
    }
}

/// Returns the length of a message's prefix and its total length, or `None` if the prefix is incomplete.
fn prefix(bytes: &[u8], max: usize) -> Result<Option<(usize, usize)>, SessionError> {
    let fault = CodecError::Invalid("message length");
    let Some((prefix, len)) = varint_at(bytes).map_err(|_| fault)? else { return Ok(None) };
    match usize::try_from(len) {
        Ok(0) => Err(fault.into()),
        Ok(len) if len <= max => Ok(Some((prefix, prefix + len))),
        _ => Err(SessionError::TooLarge { len, max }),
    }
}
