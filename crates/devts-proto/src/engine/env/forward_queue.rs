//! A bounded queue of tunnel frames waiting to be forwarded on one link.
//!
//! The nodes whose frames it holds share it fairly. Otherwise a few busy tunnels would delay the frames of a
//! quiet one, and close it whenever they have filled the queue.
//!
//! - A node may hold as much as it leaves free, so some capacity remains for the nodes that hold less.
//! - Frames leave in the order of their *finish tags*, as in self-clocked fair queueing. Each node thus gets
//!   an equal part of the link, and its own frames stay in order.

use crate::checksum::Checksum;
use crate::id::NodeId;
use crate::wire::Frame;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Maximum number of forwarded bytes queued per link.
pub(crate) const MAX_QUEUED: usize = 2 << 20;

/// Encoded frames waiting to be written to one link.
#[derive(Debug, Default)]
pub(crate) struct ForwardQueue {
    /// By finish tag and source.
    frames: BTreeMap<(u64, NodeId), Vec<u8>>,
    /// Only the sources that have frames.
    sources: BTreeMap<NodeId, Source>,
    /// The finish tag of the frame that has left last. A source that was idle starts from here.
    served: u64,
    bytes: usize,
}

/// The queued frames of one node.
#[derive(Clone, Copy, Debug)]
struct Source {
    bytes: usize,
    last_tag: u64,
}

impl ForwardQueue {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Queues a frame that the tunnel endpoint `source` has sent. Returns `false` if it exceeds the share of
    /// that node.
    pub(crate) fn push(&mut self, checksum: Checksum, source: NodeId, frame: &Frame) -> bool {
        let mut encoded = Vec::new();
        frame.encode(checksum, &mut encoded);
        let len = encoded.len();
        let before = self.sources.get(&source).copied().unwrap_or(Source { bytes: 0, last_tag: self.served });
        let after = Source { bytes: before.bytes + len, last_tag: before.last_tag + len as u64 };
        if after.bytes > MAX_QUEUED.saturating_sub(self.bytes + len) {
            return false;
        }
        // Spare capacity would be memory that the bound does not count.
        encoded.shrink_to_fit();
        self.frames.insert((after.last_tag, source), encoded);
        self.sources.insert(source, after);
        self.bytes += len;
        true
    }

    /// Moves whole frames to `out` until its length reaches `end`.
    pub(crate) fn take(&mut self, out: &mut Vec<u8>, end: usize) {
        while out.len() < end
            && let Some(((tag, node), frame)) = self.frames.pop_first()
        {
            out.extend_from_slice(&frame);
            self.served = tag;
            self.bytes -= frame.len();
            let source = self.sources.get_mut(&node).expect("each frame is counted for its source");
            source.bytes -= frame.len();
            if source.bytes == 0 {
                self.sources.remove(&node);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checksum::crc32c;
    use alloc::vec;

    fn frame(offset: u64, len: usize) -> Frame {
        Frame::Data { lane: 0, offset, bytes: vec![0; len].into() }
    }

    fn push(queue: &mut ForwardQueue, source: u64, frame: &Frame) -> bool {
        queue.push(crc32c, NodeId::new(source).unwrap(), frame)
    }

    fn assert_next(queue: &mut ForwardQueue, frame: &Frame) {
        let mut expected = Vec::new();
        frame.encode(crc32c, &mut expected);
        let mut taken = Vec::new();
        queue.take(&mut taken, 1);
        assert!(taken == expected);
    }

    #[test]
    fn frames_of_one_source_stay_in_order() {
        let mut queue = ForwardQueue::default();
        let frames = [frame(0, 30_000), frame(1, 1), frame(2, 5000), frame(3, 1)];
        assert!(frames.iter().all(|frame| push(&mut queue, 1, frame)));
        frames.iter().for_each(|frame| assert_next(&mut queue, frame));
        assert!(queue.bytes() == 0 && queue.sources.is_empty());
    }

    #[test]
    fn quiet_source_is_accepted_and_served_beside_any_number_of_busy_ones() {
        let mut queue = ForwardQueue::default();
        let chunk = frame(0, 32 << 10);
        for source in 1..200 {
            while push(&mut queue, source, &chunk) {}
        }
        assert!(queue.bytes() <= MAX_QUEUED);
        assert!(push(&mut queue, 200, &frame(0, 100)));
        assert_next(&mut queue, &frame(0, 100));
    }
}
