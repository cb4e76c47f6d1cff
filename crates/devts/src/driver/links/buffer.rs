//! The read buffer that all links share.
//!
//! The data of a small read is copied out of the buffer. After a large read, the caller gets the buffer
//! itself to avoid the copy, and the buffer returns to a pool once its last reference is dropped.

use crate::sync::lock;
use bytes::Bytes;
use std::sync::{Arc, Mutex};

/// The maximum size of one read.
pub(super) const MAX_READ: usize = 256 * 1024;
/// The maximum number of pooled buffers. With fewer, a stream of large events would allocate a new buffer
/// every few reads.
const MAX_FREE: usize = 32;
/// After this many consecutive small reads, one pooled buffer is freed.
const SHRINK_AFTER: u32 = 16;

/// Page-aligned space for one read.
///
/// The alignment avoids a slow case on some AMD processors, which copy twenty times slower if the
/// destination's offset within a page is up to 31 bytes ahead of the source's. That case would be common:
/// received data is often page aligned, while large allocations start 16 bytes into a page.
#[derive(Debug, Default)]
struct Memory {
    bytes: Box<[u8]>,
    start: usize,
}

const PAGE: usize = 4096;

impl Memory {
    fn zeroed() -> Memory {
        let bytes = vec![0; MAX_READ + PAGE].into_boxed_slice();
        let start = bytes.as_ptr().align_offset(PAGE).min(PAGE);
        Memory { bytes, start }
    }

    fn space(&mut self) -> &mut [u8] {
        &mut self.bytes[self.start..][..MAX_READ]
    }
}

/// The shared read buffer and its pool.
#[derive(Debug)]
pub(super) struct Buffer {
    memory: Memory,
    /// The buffer for ciphertext. Allocated when the first TLS link is read.
    encrypted: Memory,
    free: Arc<Mutex<Vec<Memory>>>,
    /// The number of consecutive small reads.
    small_reads: u32,
}

/// A buffer in use. It returns to the pool when it is dropped.
struct InUse {
    memory: Memory,
    free: Arc<Mutex<Vec<Memory>>>,
}

impl AsRef<[u8]> for InUse {
    fn as_ref(&self) -> &[u8] {
        &self.memory.bytes[self.memory.start..]
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        let mut free = lock(&self.free);
        if free.len() < MAX_FREE {
            free.push(std::mem::take(&mut self.memory));
        }
    }
}

impl Default for Buffer {
    fn default() -> Buffer {
        Buffer {
            memory: Memory::zeroed(),
            encrypted: Memory::default(),
            free: Arc::default(),
            small_reads: 0,
        }
    }
}

impl Buffer {
    /// Returns the space for a read of up to `len` bytes.
    pub(super) fn space(&mut self, len: usize) -> &mut [u8] {
        &mut self.memory.space()[..len]
    }

    /// Returns the buffers for the ciphertext and the plaintext of a TLS link.
    pub(super) fn encrypted(&mut self) -> (&mut [u8], &mut [u8]) {
        if self.encrypted.bytes.is_empty() {
            self.encrypted = Memory::zeroed();
        }
        (self.encrypted.space(), self.memory.space())
    }

    /// Returns the first `len` bytes of the last read. The allocation that the result keeps alive is less
    /// than twice that size.
    pub(super) fn take(&mut self, len: usize) -> Bytes {
        if len <= MAX_READ / 2 {
            self.small_reads = self.small_reads.wrapping_add(1);
            if self.small_reads.is_multiple_of(SHRINK_AFTER) {
                drop(lock(&self.free).pop());
            }
            return Bytes::copy_from_slice(&self.memory.space()[..len]);
        }
        self.small_reads = 0;
        let next = lock(&self.free).pop().unwrap_or_else(Memory::zeroed);
        let memory = std::mem::replace(&mut self.memory, next);
        Bytes::from_owner(InUse { memory, free: self.free.clone() }).slice(..len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_are_not_changed_while_in_use_and_return_to_the_pool() {
        let mut buffer = Buffer::default();
        let mut read = |with: u8, len: usize| {
            buffer.space(len).fill(with);
            (buffer.take(len), lock(&buffer.free).len())
        };
        let large = read(1, MAX_READ).0;
        let small = read(2, 10).0;
        let (more, free) = read(3, MAX_READ / 2 + 1);
        assert_eq!((large.len(), small.len(), more.len(), free), (MAX_READ, 10, MAX_READ / 2 + 1, 0));
        assert!(
            large.iter().all(|byte| *byte == 1) && *small == [2; 10] && more.iter().all(|byte| *byte == 3)
        );
        let part = large.slice(7..9);
        drop((large, more));
        assert_eq!(read(4, 1).1, 1, "a slice still references the other buffer");
        drop(part);
        assert_eq!(read(4, 1).1, 2);
        assert_eq!(read(5, MAX_READ).1, 1, "a pooled buffer should be reused");
        let kept: Vec<_> = (0..2 * SHRINK_AFTER).map(|_| read(6, 1).1).collect();
        assert_eq!((kept[0], kept.last()), (2, Some(&0)), "small reads shrink the pool");
    }
}
