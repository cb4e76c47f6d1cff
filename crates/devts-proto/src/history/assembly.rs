//! Reassembles a large event from fragments. Memory grows with the bytes received, not with the announced
//! length.

use super::pool::Pool;
use crate::claim::{EVENT_HEADER, event_at};
use alloc::vec::Vec;
use bytes::Bytes;

/// A partially received event.
#[derive(Debug)]
pub(super) struct Assembly {
    seq: u64,
    total: usize,
    bytes: Vec<u8>,
    /// The number of bytes received at the last stall check.
    before: usize,
}

impl Assembly {
    /// Starts reassembling event `seq`, which is `total` bytes long including its header.
    pub(super) fn new(seq: u64, total: usize) -> Assembly {
        Assembly { seq, total, bytes: Vec::new(), before: 0 }
    }

    pub(super) fn seq(&self) -> u64 {
        self.seq
    }

    /// Returns whether a fragment with this sequence number and total length belongs to this event.
    pub(super) fn matches_event(&self, seq: u64, total: usize) -> bool {
        (self.seq, self.total) == (seq, total)
    }

    /// Returns the allocated memory in bytes.
    pub(super) fn cost(&self) -> usize {
        self.bytes.capacity()
    }

    /// Returns whether no byte has arrived since the previous call.
    pub(super) fn has_stalled(&mut self) -> bool {
        core::mem::replace(&mut self.before, self.bytes.len()) == self.bytes.len()
    }

    /// Returns the number of missing bytes.
    pub(super) fn missing(&self) -> usize {
        self.total - self.bytes.len()
    }

    /// Appends the new bytes of the fragment `part` at `offset`. Returns `false` if earlier bytes are
    /// missing.
    ///
    /// Two links can carry the same event, so a fragment that restarts at offset 0 does not discard any
    /// progress.
    pub(super) fn add(&mut self, pool: &mut Pool, offset: usize, part: &[u8]) -> bool {
        let Some(known) = self.bytes.len().checked_sub(offset) else { return false };
        if let Some(new) = part.get(known..) {
            self.grow(pool, new.len());
            self.bytes.extend_from_slice(new);
        }
        true
    }

    /// Reserves `by` more bytes. Doubling keeps the total copying linear, and capping at the event's length
    /// avoids a final reallocation.
    fn grow(&mut self, pool: &mut Pool, by: usize) {
        let len = self.bytes.len();
        let before = self.bytes.capacity();
        debug_assert!(len + by <= self.total, "fragment extends past the end of its event");
        if len + by > before {
            let capacity = (len + by).max(2 * before).min(self.total);
            self.bytes.reserve_exact(capacity - len);
        }
        pool.charge(self.bytes.capacity());
        pool.uncharge(before);
    }

    /// Returns the complete event, or `None` if the length in its header does not match.
    pub(super) fn into_event(self) -> Option<Bytes> {
        let (len, _) = event_at(&self.bytes)?;
        (len + EVENT_HEADER == self.total).then(|| Bytes::from(self.bytes))
    }
}
