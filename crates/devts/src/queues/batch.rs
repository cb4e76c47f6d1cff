//! Emitted events that the driver has not taken yet. They are encoded in wire format and divided into *runs*,
//! which are size-limited groups of consecutive events.

use devts_codec::encode::{self, Encode, EncodeError};
use devts_proto::claim::{EVENT_HEADER, RunMark, event_at};
use devts_proto::config::MAX_RUN;

/// The capacity of a buffer. When the events are added to the event history, a full buffer is moved there,
/// whereas a partly filled one is copied and reused.
const CAPACITY: usize = 256 << 10;
/// A buffer that has grown beyond this, because of one large event, is shrunk after use.
const KEPT_CAPACITY: usize = 2 * CAPACITY;
/// The maximum number of pooled buffers.
const MAX_FREE: usize = 8;

/// Consecutive events in one allocation.
#[derive(Debug, Default)]
pub(crate) struct Buffer {
    pub(crate) bytes: Vec<u8>,
    pub(crate) marks: Vec<RunMark>,
}

/// Encoded events, in sequence order.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    /// The buffer that new events are appended to.
    last: Buffer,
    /// The full buffers that precede `last`.
    full: Vec<Buffer>,
    /// The total size of `full`.
    full_len: usize,
    /// The pool of empty buffers.
    free: Vec<Buffer>,
    /// The number of events that this incarnation has emitted, which is also the last sequence number.
    count: u64,
}

impl Buffer {
    /// Clears the buffer for reuse. If the event history has taken its allocation, allocates `capacity` bytes
    /// again.
    pub(crate) fn reset(&mut self, capacity: usize) {
        self.marks.clear();
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_CAPACITY);
        if self.bytes.capacity() == 0 {
            self.bytes.reserve_exact(capacity.min(KEPT_CAPACITY));
        }
    }

    /// Returns the number of events.
    pub(crate) fn count(&self) -> u64 {
        self.marks.iter().map(|run| u64::from(run.count)).sum()
    }

    /// Removes up to `count` events from the front, and returns them.
    pub(crate) fn take_front(&mut self, mut count: u64) -> Buffer {
        let Buffer { bytes, .. } = std::mem::take(self);
        let mut front = Buffer::default();
        let mut unread = &bytes[..];
        while let Some((len, _)) = event_at(unread) {
            let (event, later) = unread.split_at(EVENT_HEADER + len);
            let part = if count > 0 { &mut front } else { &mut *self };
            let start = part.bytes.len();
            part.bytes.extend_from_slice(event);
            part.mark(start);
            count = count.saturating_sub(1);
            unread = later;
        }
        front
    }

    /// Adds the event at offset `start` to the last run, or starts a new run if that one is full.
    #[inline]
    fn mark(&mut self, start: usize) {
        let end = self.bytes.len();
        match self.marks.last_mut() {
            Some(run) if end - run.start <= MAX_RUN => run.count += 1,
            _ => self.marks.push(RunMark { start, count: 1 }),
        }
    }
}

impl Batch {
    /// Returns the number of queued bytes.
    pub(crate) fn len(&self) -> usize {
        self.full_len + self.last.bytes.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of events that this incarnation has emitted.
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// Appends an event with the next sequence number. Returns its encoding, including the header.
    #[inline]
    pub(crate) fn push<E: Encode>(&mut self, ty: u16, event: &E, max: usize) -> Result<&[u8], EncodeError> {
        if self.last.bytes.len() + MAX_RUN > CAPACITY {
            self.begin_buffer();
        }
        let bytes = &mut self.last.bytes;
        let start = bytes.len();
        let len = encode::append(bytes, [0; EVENT_HEADER], event, max)?;
        let header = &mut bytes[start..start + EVENT_HEADER];
        header[..4].copy_from_slice(&(len as u32).to_le_bytes());
        header[4..].copy_from_slice(&ty.to_le_bytes());
        self.last.mark(start);
        self.count += 1;
        Ok(&self.last.bytes[start..])
    }

    /// Switches to a fresh buffer.
    #[cold]
    fn begin_buffer(&mut self) {
        let mut next = self.free.pop().unwrap_or_default();
        next.bytes.reserve_exact(CAPACITY);
        let full = std::mem::replace(&mut self.last, next);
        self.full_len += full.bytes.len();
        self.full.push(full);
    }

    /// Swaps the filled buffers with the empty ones in `taken`.
    pub(crate) fn swap(&mut self, taken: &mut Vec<Buffer>) {
        debug_assert!(
            taken.iter().all(|buffer| buffer.bytes.is_empty()),
            "the driver must return empty buffers"
        );
        self.free.append(taken);
        self.free.truncate(MAX_FREE);
        self.full.push(std::mem::replace(&mut self.last, self.free.pop().unwrap_or_default()));
        self.full_len = 0;
        std::mem::swap(&mut self.full, taken);
    }
}

#[cfg(test)]
mod tests {
    use super::{Batch, Buffer, CAPACITY};
    use devts_proto::claim::{EVENT_HEADER, event_at};
    use devts_proto::config::MAX_RUN;

    /// Parses a buffer as a peer would, using only the marks. Returns each run as a list of
    /// `(type, body length)`.
    fn runs(Buffer { bytes, marks }: &Buffer) -> Vec<Vec<(u16, usize)>> {
        let ends = marks.iter().skip(1).map(|mark| mark.start).chain([bytes.len()]);
        marks
            .iter()
            .zip(ends)
            .map(|(mark, end)| {
                let mut at = mark.start;
                let mut run = Vec::new();
                while at < end {
                    let (len, ty) = event_at(&bytes[at..end]).unwrap();
                    run.push((ty, len));
                    at += EVENT_HEADER + len;
                }
                assert_eq!(run.len(), mark.count as usize);
                run
            })
            .collect()
    }

    #[test]
    fn events_are_encoded_in_wire_format() {
        let mut batch = Batch::default();
        assert_eq!(batch.push(3, &7u8, 100).unwrap(), [1, 0, 0, 0, 3, 0, 7]);
        batch.push(4, &"ab", 100).unwrap();
        let mut taken = Vec::new();
        batch.swap(&mut taken);
        assert_eq!(runs(&taken[0]), [vec![(3, 1), (4, 3)]]);
        assert_eq!((batch.count(), batch.is_empty()), (2, true));
    }

    #[test]
    fn runs_are_split_at_the_size_limit() {
        let mut batch = Batch::default();
        let mut taken = Vec::new();
        let sizes = [20_000, 20_000, 20_000, 20_000, 100_000, 10];
        for size in sizes {
            batch.push(0, &"x".repeat(size), 1 << 20).unwrap();
        }
        batch.swap(&mut taken);
        let counts: Vec<usize> = runs(&taken[0]).iter().map(Vec::len).collect();
        assert_eq!(counts, [3, 1, 1, 1]);
        const { assert!(3 * (20_000 + 10) <= MAX_RUN) };
    }

    #[test]
    fn both_parts_of_a_split_buffer_have_valid_runs() {
        let mut batch = Batch::default();
        let mut taken = Vec::new();
        for number in 0..6 {
            batch.push(number, &"x".repeat(20_000), 1 << 20).unwrap();
        }
        batch.swap(&mut taken);
        let types = |buffer: &Buffer| -> Vec<Vec<u16>> {
            runs(buffer).iter().map(|run| run.iter().map(|(ty, _)| *ty).collect()).collect()
        };
        assert_eq!(types(&taken[0].take_front(2)), [[0, 1]]);
        assert_eq!(types(&taken[0]), [vec![2, 3, 4], vec![5]]);
        assert_eq!((taken[0].take_front(9).count(), taken[0].count()), (4, 0));
    }

    #[test]
    fn a_failed_event_leaves_the_batch_unchanged() {
        let mut batch = Batch::default();
        let mut taken = Vec::new();
        batch.push(0, &1u8, 100).unwrap();
        assert!(batch.push(0, &"x".repeat(200), 100).is_err());
        batch.push(0, &2u8, 100).unwrap();
        batch.swap(&mut taken);
        assert_eq!(runs(&taken[0]), [vec![(0, 1), (0, 1)]]);
        assert_eq!(batch.count(), 2);
    }

    #[test]
    fn large_batches_span_several_reused_buffers() {
        let mut batch = Batch::default();
        let mut taken = Vec::new();
        for _ in 0..3 {
            for number in 0..1000 {
                batch.push(number, &"x".repeat(990), 1000).unwrap();
            }
            assert_eq!(batch.len(), 1000 * (EVENT_HEADER + 992));
            batch.swap(&mut taken);
            assert!(batch.is_empty() && taken.iter().all(|buffer| buffer.bytes.capacity() <= CAPACITY));
            let types = taken.iter().flat_map(runs).flatten().map(|(ty, _)| ty);
            assert!(types.eq(0..1000), "events should keep their order");
            assert_eq!(taken.len(), 6);
            taken.iter_mut().for_each(|buffer| buffer.reset(CAPACITY));
        }
    }
}
