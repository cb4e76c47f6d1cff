//! Reassembles the messages that the peer's [backlog](super::backlog) has split into pieces.

use super::backlog::MAX_INCOMPLETE;
use super::receive::SessionError;
use crate::codec::CodecError;
use crate::config::MAX_MESSAGE;
use crate::sorted::SortedMap;
use alloc::vec::Vec;
use bytes::Bytes;

/// The incomplete messages of one lane, by the id of their channel or request.
#[derive(Debug, Default)]
pub(super) struct Pieces(SortedMap<u64, Vec<u8>>);

impl Pieces {
    /// Adds a piece other than the last.
    pub(super) fn add(&mut self, id: u64, piece: &[u8]) -> Result<(), SessionError> {
        append(self.0.entry(id).or_default(), piece)?;
        if self.0.len() > MAX_INCOMPLETE { Err(CodecError::Invalid("piece").into()) } else { Ok(()) }
    }

    /// Returns the message that ends with `last`.
    #[inline]
    pub(super) fn complete(&mut self, id: u64, last: Bytes) -> Result<Bytes, SessionError> {
        if self.0.is_empty() { Ok(last) } else { self.join(id, last) }
    }

    fn join(&mut self, id: u64, last: Bytes) -> Result<Bytes, SessionError> {
        let Some(mut body) = self.0.remove(&id) else { return Ok(last) };
        body.reserve_exact(last.len());
        append(&mut body, &last)?;
        Ok(body.into_boxed_slice().into())
    }

    /// Drops an incomplete message, and returns whether there was one.
    pub(super) fn discard(&mut self, id: u64) -> bool {
        self.0.remove(&id).is_some()
    }
}

fn append(body: &mut Vec<u8>, piece: &[u8]) -> Result<(), SessionError> {
    let len = body.len() + piece.len();
    if len > MAX_MESSAGE {
        return Err(SessionError::TooLarge { len: len as u64, max: MAX_MESSAGE });
    }
    body.extend_from_slice(piece);
    Ok(())
}
