//! The event history's allocator. It recycles segments and the buffers of emitted events, and counts all
//! memory against the history's limit (the *bound*).

use super::segment::{MAX_CAPACITY, MIN_CAPACITY, Segment};
use alloc::vec::Vec;
use bytes::Bytes;

/// Maximum number of free segments to keep. They total 2 MiB, which is more than all links read between two
/// acknowledgements.
const MAX_FREE: usize = 8;

/// Maximum number of free buffers to keep. They total 4 MiB, the default receive window of one peer.
const MAX_BUFFERS: usize = 16;

/// Minimum number of segments into which an origin's share of the memory is divided.
///
/// An emitter can be half a share ahead of its slowest receiver. Those events must remain available even
/// though the newest segment is partly empty and the oldest is about to be evicted.
const SEGMENTS_PER_SHARE: usize = 8;

/// Free lists and memory accounting for the history.
#[derive(Debug)]
pub(super) struct Pool {
    free: Vec<Segment>,
    /// Empty buffers for emitted events.
    buffers: Vec<Vec<u8>>,
    bytes: usize,
    bound: usize,
    origins: usize,
}

impl Pool {
    /// Creates an empty pool with a limit of `bound` bytes.
    pub(super) fn new(bound: usize) -> Pool {
        Pool { free: Vec::new(), buffers: Vec::new(), bytes: 0, bound, origins: 0 }
    }

    /// Records that an origin has started (`holds`) or stopped holding events.
    pub(super) fn count_origin(&mut self, holds: bool) {
        self.origins = if holds { self.origins + 1 } else { self.origins - 1 };
    }

    /// Returns the number of origins that hold events.
    pub(super) fn origins(&self) -> usize {
        self.origins
    }

    /// Returns the capacity of a full-size segment, which shrinks as more origins share the bound.
    pub(super) fn full_segment_size(&self) -> usize {
        (1 << self.retained_per_origin().max(MIN_CAPACITY).ilog2()).min(MAX_CAPACITY)
    }

    /// Returns how many bytes of acknowledged events are kept per origin.
    pub(super) fn retained_per_origin(&self) -> usize {
        self.bound / (SEGMENTS_PER_SHARE * self.origins.max(1))
    }

    /// Returns an empty segment, reusing a free one if `capacity` is the full size.
    pub(super) fn take(&mut self, capacity: usize, first: u64, base: u64) -> Segment {
        let full = self.full_segment_size();
        while capacity == full
            && let Some(mut segment) = self.free.pop()
        {
            if segment.capacity() == full {
                segment.reset(first, base);
                return segment;
            }
            // The full size has changed since this segment was freed, so discard it.
            self.bytes -= segment.cost();
        }
        let segment = Segment::new(capacity, first, base);
        self.bytes += segment.cost();
        segment
    }

    /// Returns a segment to the pool. Full-size segments are reused in LIFO order, since the latest one is
    /// still in the CPU cache.
    pub(super) fn recycle(&mut self, segment: Segment) {
        if segment.capacity() == self.full_segment_size() && self.free.len() < MAX_FREE {
            self.free.push(segment);
        } else {
            self.bytes -= segment.cost();
        }
    }

    /// Returns a recycled emit buffer, or an unallocated one if none is free.
    pub(super) fn take_buffer(&mut self) -> Vec<u8> {
        let buffer = self.buffers.pop().unwrap_or_default();
        self.bytes -= buffer.capacity();
        buffer
    }

    /// Recycles the memory of `events` as an emit buffer, unless it is still shared or has an unsuitable
    /// size.
    pub(super) fn recycle_buffer(&mut self, mut events: Bytes) {
        if !events.is_unique() || self.buffers.len() == MAX_BUFFERS {
            return;
        }
        // The conversion to `Vec` moves the content to the front, so make it as short as possible.
        events.truncate(1);
        let mut buffer = Vec::from(events);
        buffer.clear();
        if (MAX_CAPACITY..=2 * MAX_CAPACITY).contains(&buffer.capacity())
            && self.bytes + buffer.capacity() <= self.bound
        {
            self.bytes += buffer.capacity();
            self.buffers.push(buffer);
        }
    }

    /// Accounts for memory that is held outside segments.
    pub(super) fn charge(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    /// Reverses a [`Pool::charge`].
    pub(super) fn uncharge(&mut self, bytes: usize) {
        debug_assert!(bytes <= self.bytes, "discharged more bytes than were charged");
        self.bytes -= bytes;
    }

    /// Returns the total accounted memory, both in use and free.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether the bound is exceeded, or would be by allocating one more segment.
    pub(super) fn needs_eviction(&self) -> bool {
        self.exceeds_bound() || (self.free.is_empty() && self.bytes + self.full_segment_size() > self.bound)
    }

    /// Returns whether the bound is exceeded.
    pub(super) fn exceeds_bound(&self) -> bool {
        self.bytes > self.bound
    }

    /// Returns the memory held by free segments and buffers.
    pub(super) fn free_bytes(&self) -> usize {
        let segments: usize = self.free.iter().map(Segment::cost).sum();
        segments + self.buffers.iter().map(Vec::capacity).sum::<usize>()
    }

    /// Frees one spare buffer, or else one spare segment if there are more than `keep`. Returns whether it
    /// freed anything.
    pub(super) fn release(&mut self, keep: usize) -> bool {
        if let Some(buffer) = self.buffers.pop() {
            self.bytes -= buffer.capacity();
            return true;
        }
        if self.free.len() <= keep {
            return false;
        }
        let segment = self.free.pop().expect("the free list is longer than `keep`");
        self.bytes -= segment.cost();
        true
    }
}
