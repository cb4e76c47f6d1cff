//! Buffers one direction of a connection: the segments in flight and the received data. The caller determines
//! the arrival times.

use crate::time::{NEVER, Nanos};
use std::collections::VecDeque;
use std::task::Waker;

/// The maximum number of bytes in flight or unread in one direction. This is about twice Linux's default
/// socket buffer size.
pub(crate) const WINDOW: usize = 256 * 1024;

/// The capacity of the largest buffer that is reused. With larger buffers, short segments stalled by a
/// partition would pin too much memory.
const MAX_SPARE_CAPACITY: usize = 4 * 1024;

/// A TCP segment.
#[derive(Debug)]
pub(crate) enum Segment {
    Bytes(Vec<u8>),
    /// The writer has closed this direction.
    End,
    /// The connection was reset.
    Reset,
}

/// One direction of a connection.
#[derive(Debug, Default)]
pub(crate) struct Half {
    /// The segments in flight with their arrival times, in order. Stalled segments have the time [`NEVER`].
    in_flight: VecDeque<(Nanos, Segment)>,
    arrived: VecDeque<Vec<u8>>,
    /// The read offset into the first buffer in `arrived`.
    read: usize,
    unread: usize,
    /// The number of bytes written but not yet acknowledged.
    pub(super) outstanding: usize,
    /// The number of bytes read but not yet acknowledged.
    pub(super) unacknowledged: usize,
    /// Whether the writer has closed this direction.
    pub(super) closed: bool,
    /// Whether the end of the stream has reached the reader.
    pub(super) ended: bool,
    /// The number of retransmissions of the first segment. `None` if the half is not stalled.
    pub(super) stalled: Option<u32>,
    /// The number of retransmissions of the pending acknowledgement, or `None` if none is pending.
    pub(super) ack_retries: Option<u32>,
    /// The time at which a bandwidth-limited path finishes sending the queued data.
    pub(super) busy_until: Nanos,
    /// The time of the scheduled arrival.
    pub(super) expected: Option<Nanos>,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
}

impl Half {
    /// Returns the free space in the send window.
    pub(super) fn capacity(&self) -> usize {
        WINDOW.saturating_sub(self.outstanding)
    }

    pub(super) fn unread(&self) -> usize {
        self.unread
    }

    /// Queues a segment that arrives at `at`, but never before the preceding segment.
    pub(super) fn push(&mut self, at: Nanos, segment: Segment) {
        if let Segment::Bytes(bytes) = &segment {
            self.outstanding += bytes.len();
        }
        let after = self.in_flight.back().map_or(0, |(at, _)| *at);
        self.in_flight.push_back((at.max(after), segment));
    }

    /// Returns the arrival time of the next segment, unless it is stalled.
    pub(super) fn next_at(&self) -> Option<Nanos> {
        self.in_flight.front().map(|(at, _)| *at).filter(|at| *at < NEVER)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Returns the lengths of the stalled segments.
    pub(super) fn stalled_lens(&self) -> impl Iterator<Item = usize> {
        self.in_flight.iter().filter(|(at, _)| *at == NEVER).map(|(_, segment)| segment.len())
    }

    /// Resumes after a stall, assigning new arrival times to the stalled segments.
    pub(super) fn unstall(&mut self, times: Vec<Nanos>) {
        let stalled = self.in_flight.iter_mut().filter(|(at, _)| *at == NEVER);
        stalled.zip(times).for_each(|((at, _), time)| *at = time);
        self.stalled = None;
    }

    /// Delivers all segments that are due by `now`.
    pub(super) fn arrive(&mut self, now: Nanos) -> Arrival {
        let mut arrival = Arrival::default();
        while let Some((_, segment)) = self.in_flight.pop_front_if(|(at, _)| *at <= now) {
            match segment {
                Segment::Bytes(bytes) => {
                    self.unread += bytes.len();
                    self.arrived.push_back(bytes);
                    arrival.bytes = true;
                }
                Segment::End => {
                    self.ended = true;
                    arrival.bytes = true;
                }
                Segment::Reset => arrival.reset = true,
            }
        }
        arrival
    }

    /// Moves arrived bytes into `out`, and emptied buffers into `spare`.
    pub(super) fn read(&mut self, out: &mut [u8], spare: &mut Vec<Vec<u8>>) -> usize {
        let mut len = 0;
        while len < out.len()
            && let Some(front) = self.arrived.front()
        {
            let part = (front.len() - self.read).min(out.len() - len);
            out[len..len + part].copy_from_slice(&front[self.read..self.read + part]);
            len += part;
            self.read += part;
            if self.read == front.len() {
                self.read = 0;
                spare.extend(self.arrived.pop_front().filter(|bytes| bytes.capacity() <= MAX_SPARE_CAPACITY));
            }
        }
        self.unread -= len;
        len
    }

    /// Discards the received data after the reader has closed its socket.
    pub(super) fn discard(&mut self) {
        self.arrived.clear();
        (self.read, self.unread) = (0, 0);
    }

    /// Stalls all segments in flight because the receiver is not responding.
    pub(super) fn hold(&mut self) {
        self.in_flight.iter_mut().for_each(|(at, _)| *at = NEVER);
        self.stalled = Some(0);
    }

    /// Discards all segments in flight after the connection has failed.
    pub(super) fn abort(&mut self) {
        self.in_flight.clear();
        self.stalled = None;
    }
}

impl Segment {
    fn len(&self) -> usize {
        match self {
            Segment::Bytes(bytes) => bytes.len(),
            Segment::End | Segment::Reset => 0,
        }
    }
}

/// What a call to `Half::arrive` delivered.
#[derive(Debug, Default)]
pub(super) struct Arrival {
    pub(super) bytes: bool,
    pub(super) reset: bool,
}

#[cfg(test)]
mod tests {
    use super::{Half, Segment};
    use crate::time::NEVER;

    #[test]
    fn segments_arrive_in_order() {
        let mut half = Half::default();
        half.push(9, Segment::Bytes(vec![1, 2]));
        half.push(3, Segment::Bytes(vec![3]));
        half.push(4, Segment::End);
        assert!(!half.arrive(8).bytes);
        assert!(half.arrive(9).bytes && half.ended);
        let mut out = [0; 2];
        let mut spare = Vec::new();
        assert_eq!((half.read(&mut out, &mut spare), out), (2, [1, 2]));
        assert_eq!((half.read(&mut out, &mut spare), half.unread()), (1, 0));
    }

    #[test]
    fn stalled_segment_blocks_later_segments() {
        let mut half = Half::default();
        half.push(NEVER, Segment::Bytes(vec![1]));
        half.push(5, Segment::Bytes(vec![2]));
        assert_eq!((half.next_at(), half.stalled_lens().count()), (None, 2));
        half.unstall(vec![7, 8]);
        assert_eq!(half.next_at(), Some(7));
    }
}
