//! A bounded queue of tunnel frames waiting to be forwarded on one link.

use crate::checksum::Checksum;
use crate::wire::Frame;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// Maximum number of forwarded bytes queued per link.
pub(crate) const MAX_QUEUED: usize = 1 << 20;
/// Capacity that an empty queue retains.
const RETAINED_CAPACITY: usize = 4096;

/// Encoded frames waiting to be written to one link.
#[derive(Debug, Default)]
pub(crate) struct ForwardQueue {
    /// The encoded frames. Bytes before `taken` have already been written.
    encoded: Vec<u8>,
    taken: usize,
    /// The end offset of each queued frame.
    ends: VecDeque<usize>,
}

impl ForwardQueue {
    pub(crate) fn bytes(&self) -> usize {
        self.encoded.len() - self.taken
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes() >= MAX_QUEUED
    }

    pub(crate) fn push(&mut self, checksum: Checksum, frame: &Frame) {
        // Compact the buffer, which would grow forever if the queue never ran empty.
        if self.taken > MAX_QUEUED {
            self.encoded.drain(..self.taken);
            self.ends.iter_mut().for_each(|end| *end -= self.taken);
            self.taken = 0;
        }
        frame.encode(checksum, &mut self.encoded);
        self.ends.push_back(self.encoded.len());
    }

    /// Moves whole frames to `out` until its length reaches `end`.
    pub(crate) fn take(&mut self, out: &mut Vec<u8>, end: usize) {
        while out.len() < end
            && let Some(frame) = self.ends.pop_front()
        {
            out.extend_from_slice(&self.encoded[self.taken..frame]);
            self.taken = frame;
        }
        if self.ends.is_empty() {
            self.encoded.clear();
            self.encoded.shrink_to(RETAINED_CAPACITY);
            self.taken = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checksum;

    /// The queue never runs empty here, so `push` has to compact the buffer.
    #[test]
    fn forward_queue_preserves_order_across_compactions() {
        let mut queue = ForwardQueue::default();
        let mut said = Vec::new();
        let mut out = Vec::new();
        for number in 0..400 {
            let frame =
                Frame::Data { lane: 0, offset: number, bytes: alloc::vec![number as u8; 10_000].into() };
            frame.encode(checksum::crc32c, &mut said);
            queue.push(checksum::crc32c, &frame);
            if number > 0 {
                let end = out.len() + 1;
                queue.take(&mut out, end);
            }
            assert!(queue.bytes() > 0 && queue.encoded.len() < 2 * MAX_QUEUED);
        }
        assert!(said.len() > 2 * MAX_QUEUED);
        queue.take(&mut out, usize::MAX);
        assert!(out == said && queue.bytes() == 0);
    }
}
