//! A buffer for vectored writes.
//!
//! Short parts are copied into one buffer. Long parts are shared by reference, since copying them for each
//! link would dominate the cost of sending.

use alloc::vec::Vec;
use bytes::Bytes;

/// Minimum size of a shared part. Copying is faster for shorter parts.
const MIN_SHARED_LEN: usize = 8 * 1024;

/// Number of consecutive short writes after which the buffer shrinks.
const SHRINK_AFTER: u32 = 16;

/// A payload to write, along with its backing buffer if that can be shared.
#[derive(Clone, Copy, Debug)]
pub struct Body<'a> {
    /// The payload.
    pub bytes: &'a [u8],
    /// The buffer that contains `bytes`.
    pub memory: Option<&'a Bytes>,
}

/// The bytes of a link's next write.
#[derive(Debug, Default)]
pub struct Outgoing {
    bytes: Vec<u8>,
    /// Shared parts, each with the offset in `bytes` at which it is inserted, in ascending order.
    shared: Vec<(usize, Bytes)>,
    shared_len: usize,
    /// The number of consecutive short writes.
    short_writes: u32,
}

impl Outgoing {
    /// Returns the total number of bytes.
    pub fn len(&self) -> usize {
        self.bytes.len() + self.shared_len
    }

    /// Returns whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Clears the content. While writes stay small, the buffer gradually shrinks to `least` bytes.
    pub fn reset(&mut self, least: usize) {
        let half = self.bytes.capacity() / 2;
        if self.bytes.len() >= half / 2 {
            self.short_writes = 0;
        } else if !self.is_empty() {
            self.short_writes += 1;
            if self.short_writes.is_multiple_of(SHRINK_AFTER) {
                self.bytes.shrink_to(half.max(least));
            }
        }
        self.bytes.clear();
        self.shared.clear();
        self.shared_len = 0;
    }

    /// Returns the buffer for copied parts.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// Appends a payload, without copying if it is long and its buffer can be shared.
    pub fn append(&mut self, body: Body<'_>) {
        match body.memory.filter(|_| body.bytes.len() >= MIN_SHARED_LEN) {
            Some(memory) => self.lend(memory.slice_ref(body.bytes)),
            None => self.bytes.extend_from_slice(body.bytes),
        }
    }

    /// Appends bytes without copying them.
    pub fn lend(&mut self, bytes: Bytes) {
        self.shared_len += bytes.len();
        self.shared.push((self.bytes.len(), bytes));
    }

    /// Returns the content after the first `written` bytes, as non-empty slices.
    pub fn rest(&self, written: usize) -> impl Iterator<Item = &[u8]> {
        let last = self.shared.last().map_or(0, |(at, _)| *at);
        let mut from = 0;
        let mut skip = written;
        let parts = self.shared.iter().flat_map(move |(at, shared)| {
            let before = &self.bytes[from..*at];
            from = *at;
            [before, shared]
        });
        parts.chain([&self.bytes[last..]]).filter_map(move |part| {
            let skipped = skip.min(part.len());
            skip -= skipped;
            (skipped < part.len()).then(|| &part[skipped..])
        })
    }

    /// Returns a contiguous copy of the content after the first `written` bytes.
    pub fn copy_rest(&self, written: usize) -> Vec<u8> {
        self.rest(written).collect::<Vec<_>>().concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_write_continues_at_any_byte() {
        let mut out = Outgoing::default();
        out.lend(Bytes::from_static(b"ab"));
        out.buffer().extend_from_slice(b"cde");
        out.lend(Bytes::from_static(b"f"));
        out.lend(Bytes::from_static(b"gh"));
        assert_eq!(out.rest(0).collect::<Vec<_>>(), [&b"ab"[..], b"cde", b"f", b"gh"]);
        out.buffer().extend_from_slice(b"ij");
        for written in 0..=out.len() {
            assert_eq!(out.copy_rest(written), b"abcdefghij"[written..]);
            assert!(out.rest(written).all(|part| !part.is_empty()));
        }
        out.reset(0);
        let memory = Bytes::from(alloc::vec![7; 2 * MIN_SHARED_LEN]);
        for (len, memory) in
            [(MIN_SHARED_LEN, Some(&memory)), (MIN_SHARED_LEN - 1, Some(&memory)), (MIN_SHARED_LEN, None)]
        {
            out.append(Body {
                bytes: &memory.map_or(&[7; 2 * MIN_SHARED_LEN][..], |memory| memory)[..len],
                memory,
            });
        }
        assert_eq!(
            (out.len(), out.bytes.len()),
            (3 * MIN_SHARED_LEN - 1, 2 * MIN_SHARED_LEN - 1),
            "only the first body is shared"
        );
        assert!(out.copy_rest(0).iter().all(|byte| *byte == 7));
        out.reset(0);
        assert!(out.is_empty() && out.rest(0).next().is_none());
    }

    #[test]
    fn the_buffer_shrinks_after_many_short_writes() {
        let mut out = Outgoing::default();
        let mut write = |len| {
            out.buffer().resize(len, 0);
            out.reset(1000);
            out.buffer().capacity()
        };
        let full = write(100_000);
        for _ in 0..2 {
            assert!((1..SHRINK_AFTER).all(|_| write(10) == full));
            assert_eq!(write(full), full, "a long write resets the count");
        }
        assert!((1..SHRINK_AFTER).all(|_| write(10) == full));
        assert_eq!(write(10), full / 2);
        assert_eq!((0..9 * SHRINK_AFTER).map(|_| write(10)).min(), Some(1000));
    }
}
