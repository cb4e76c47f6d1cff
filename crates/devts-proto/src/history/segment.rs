//! A buffer of consecutive events in wire format, with a sparse index for seeking by sequence number.

use crate::claim::{EVENT_HEADER, event_at};
use alloc::vec::Vec;

/// Maximum segment capacity, about four times `config::MAX_RUN`.
pub(super) const MAX_CAPACITY: usize = 256 << 10;
/// Capacity of an origin's first segment. It is small, so that many quiet origins need little memory.
pub(super) const MIN_CAPACITY: usize = 4 << 10;
/// Minimum distance between index marks in bytes. This keeps scans short and the index below 1 % of the
/// memory.
const MARK_DISTANCE: usize = 1 << 10;

/// Returns the smallest segment size that holds `bytes` bytes.
pub(super) fn capacity_for(bytes: usize) -> usize {
    debug_assert!(bytes <= MAX_CAPACITY, "a run fits into one segment");
    let mut capacity = MIN_CAPACITY;
    while capacity < bytes {
        capacity *= 4;
    }
    capacity
}

/// Returns the byte length of the first `count` events in `bytes`, or `None` if they are incomplete.
pub(super) fn events_len(bytes: &[u8], count: u64) -> Option<usize> {
    let mut at = 0;
    for _ in 0..count {
        let (len, _) = event_at(&bytes[at..])?;
        at += EVENT_HEADER + len;
    }
    Some(at)
}

/// Returns the count and byte length of the leading events of `bytes` that fit into `limit`.
pub(super) fn fitting_prefix(bytes: &[u8], limit: usize) -> (u32, usize) {
    let mut count = 0;
    let mut at = 0;
    while let Some((len, _)) = event_at(&bytes[at..]) {
        if at + EVENT_HEADER + len > limit {
            break;
        }
        count += 1;
        at += EVENT_HEADER + len;
    }
    (count, at)
}

/// An index entry: the number of events and bytes that precede an appended batch in the segment.
#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    events: u32,
    offset: u32,
}

/// An append-only buffer of consecutive events of one origin.
#[derive(Debug)]
pub(super) struct Segment {
    first: u64,
    count: u32,
    base: u64,
    bytes: Vec<u8>,
    /// The sparse index, in ascending order. The start of the segment is implicit.
    marks: Vec<Mark>,
    /// The start of the most recently appended batch, where most reads begin.
    latest: Mark,
}

impl Segment {
    /// Creates an empty segment that starts at event `first`, after `base` bytes of the same origin.
    pub(super) fn new(capacity: usize, first: u64, base: u64) -> Segment {
        let bytes = Vec::with_capacity(capacity);
        let marks = Vec::with_capacity(bytes.capacity() / MARK_DISTANCE);
        Segment { first, count: 0, base, bytes, marks, latest: Mark::default() }
    }

    /// Clears the segment for reuse.
    pub(super) fn reset(&mut self, first: u64, base: u64) {
        self.bytes.clear();
        self.marks.clear();
        self.first = first;
        self.base = base;
        self.count = 0;
        self.latest = Mark::default();
    }

    /// Replaces the content with a copy of a smaller segment.
    pub(super) fn copy_from(&mut self, smaller: &Segment) {
        self.reset(smaller.first, smaller.base);
        self.bytes.extend_from_slice(&smaller.bytes);
        self.marks.extend_from_slice(&smaller.marks);
        self.count = smaller.count;
        self.latest = smaller.latest;
    }

    /// Appends whole events. The caller has checked the free space and the event count.
    pub(super) fn push(&mut self, count: u32, events: &[u8]) {
        debug_assert!(events.len() <= self.free_space(), "events do not fit into the segment");
        debug_assert_eq!(
            events_len(events, u64::from(count)),
            Some(events.len()),
            "events do not match their count"
        );
        let offset = self.bytes.len();
        let last = self.marks.last().map_or(0, |mark| mark.offset as usize);
        self.latest = Mark { events: self.count, offset: offset as u32 };
        if offset - last >= MARK_DISTANCE {
            self.marks.push(self.latest);
        }
        self.bytes.extend_from_slice(events);
        self.count += count;
    }

    /// Returns the free space in bytes.
    pub(super) fn free_space(&self) -> usize {
        self.bytes.capacity() - self.bytes.len()
    }

    /// Returns the capacity for event bytes.
    pub(super) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Returns the allocated memory, including the index.
    pub(super) fn cost(&self) -> usize {
        self.bytes.capacity() + self.marks.capacity() * size_of::<Mark>()
    }

    /// Returns the sequence number of the first event.
    pub(super) fn first(&self) -> u64 {
        self.first
    }

    /// Returns the sequence number of the last event.
    pub(super) fn last(&self) -> u64 {
        self.first + u64::from(self.count) - 1
    }

    /// Returns the total size of the origin's events before this segment.
    pub(super) fn base(&self) -> u64 {
        self.base
    }

    /// Returns the length of the stored events in bytes.
    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the offset of the last index mark at or before event `seq`.
    pub(super) fn run_offset(&self, seq: u64) -> usize {
        self.mark_before(seq).offset as usize
    }

    /// Returns as many whole events from `next` on as fit into `limit` bytes, together with their count.
    pub(super) fn piece(&self, next: u64, limit: usize) -> (u32, &[u8]) {
        debug_assert!((self.first..=self.last()).contains(&next), "event is not in this segment");
        let start = self.locate(next);
        let rest = &self.bytes[start.offset as usize..];
        let (count, len) = if rest.len() <= limit {
            (self.count - start.events, rest.len())
        } else {
            self.cut(start, limit)
        };
        (count, &rest[..len])
    }

    /// Returns one event, including its header.
    pub(super) fn event(&self, seq: u64) -> &[u8] {
        let rest = &self.bytes[self.locate(seq).offset as usize..];
        &rest[..events_len(rest, 1).expect("a segment holds whole events")]
    }

    /// Chooses how many events to send from `start` on, within `limit` bytes. Returns their count and byte
    /// length.
    ///
    /// Stops at an index mark if that fills at least half of the limit, so that a backlog is sent without
    /// parsing every event header.
    fn cut(&self, start: Mark, limit: usize) -> (u32, usize) {
        let end = start.offset as usize + limit;
        let within = self.marks.partition_point(|mark| mark.offset as usize <= end);
        let mark = self.marks[..within].last().copied().filter(|mark| mark.offset > start.offset);
        let mark = mark.unwrap_or(start);
        let count = mark.events - start.events;
        let len = (mark.offset - start.offset) as usize;
        if len > 0 && len >= limit / 2 {
            return (count, len);
        }
        let (more, bytes) = fitting_prefix(&self.bytes[mark.offset as usize..], limit - len);
        (count + more, len + bytes)
    }

    /// Locates the start of event `seq`.
    fn locate(&self, seq: u64) -> Mark {
        let events = (seq - self.first) as u32;
        let mark = if events >= self.latest.events { self.latest } else { self.mark_before(seq) };
        let skipped = events_len(&self.bytes[mark.offset as usize..], u64::from(events - mark.events))
            .expect("a segment holds whole events");
        Mark { events, offset: mark.offset + skipped as u32 }
    }

    fn mark_before(&self, seq: u64) -> Mark {
        let events = seq - self.first;
        let before = self.marks.partition_point(|mark| u64::from(mark.events) <= events);
        self.marks[..before].last().copied().unwrap_or_default()
    }
}
