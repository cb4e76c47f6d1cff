//! The retained events of one origin.
//!
//! A log holds exactly the events in `floor + 1..=position`, without holes. Events are appended at the back
//! and evicted in whole chunks from the front.

use super::assembly::Assembly;
use super::chunk::{Chunk, should_share_received};
use super::pool::Pool;
use super::segment::{capacity_for, events_len, fitting_prefix};
use super::{Accepted, Cursor, FragmentAccepted, FragmentRef, LAST_SEQUENCE, Piece};
use crate::config::MAX_RUN;
use alloc::collections::VecDeque;
use bytes::Bytes;

/// The event log of one origin.
#[derive(Debug)]
pub(super) struct Log {
    position: u64,
    /// Cumulative bytes appended, including evicted events.
    written: u64,
    /// Invariant: chunks are non-empty and contiguous, and the last one ends at `position`.
    chunks: VecDeque<Chunk>,
    /// The received fragments of the event after `position`.
    assembly: Option<Assembly>,
}

impl Log {
    /// Creates an empty log whose next event is `position + 1`.
    pub(super) fn at(position: u64) -> Log {
        let position = position.min(LAST_SEQUENCE);
        Log { position, written: 0, chunks: VecDeque::new(), assembly: None }
    }

    /// Returns the highest sequence number, or 0 before the first event.
    pub(super) fn position(&self) -> u64 {
        self.position
    }

    /// Returns the highest sequence number that is no longer retained.
    pub(super) fn floor(&self) -> u64 {
        self.chunks.front().map_or(self.position, |chunk| chunk.first() - 1)
    }

    /// Returns whether the log has never accepted an event or fragment.
    pub(super) fn is_unused(&self) -> bool {
        self.position == 0 && self.assembly.is_none()
    }

    /// Returns how many sequence numbers are still unused.
    pub(super) fn numbers_left(&self) -> u64 {
        LAST_SEQUENCE - self.position
    }

    /// Returns how many bytes the log counts towards the history's memory limit.
    pub(super) fn cost(&self) -> usize {
        let chunks: usize = self.chunks.iter().map(Chunk::cost).sum();
        chunks + self.assembly.as_ref().map_or(0, Assembly::cost)
    }

    /// Returns the size of the retained events after event `seq`, rounded up to whole batches.
    pub(super) fn bytes_after(&self, seq: u64) -> u64 {
        if seq >= self.position {
            return 0;
        }
        let first = seq.max(self.floor()) + 1;
        match self.chunk_of(first) {
            Some(chunk) => self.written - chunk.bytes_before(first),
            None => 0,
        }
    }

    /// Appends a copy of the next events, which the caller has validated.
    pub(super) fn push(&mut self, pool: &mut Pool, count: u32, events: &[u8]) {
        debug_assert!(
            count > 0 && u64::from(count) <= self.numbers_left(),
            "event count is zero or exceeds the remaining sequence numbers"
        );
        if events.len() > MAX_RUN {
            debug_assert_eq!(count, 1, "a run longer than MAX_RUN is one event");
            return self.push_shared(pool, count, Bytes::copy_from_slice(events));
        }
        if !matches!(self.chunks.back(), Some(Chunk::Segment(tail)) if tail.free_space() >= events.len()) {
            self.reserve(pool, events.len());
        }
        if let Some(Chunk::Segment(tail)) = self.chunks.back_mut() {
            tail.push(count, events);
        }
        self.advance(pool, count, events.len());
    }

    /// Appends the next events without copying them.
    pub(super) fn push_shared(&mut self, pool: &mut Pool, count: u32, events: Bytes) {
        let len = events.len();
        pool.charge(len);
        self.add_chunk(pool, Chunk::Shared { first: self.position + 1, count, base: self.written, events });
        self.advance(pool, count, len);
    }

    fn advance(&mut self, pool: &mut Pool, count: u32, bytes: usize) {
        self.position += u64::from(count);
        self.written += bytes as u64;
        debug_assert!(self.chunks.back().is_some_and(|chunk| chunk.last() == self.position));
        // An event that was arriving in fragments on one link may have just arrived whole on another.
        self.drop_stale_assembly(pool);
    }

    /// Grows the last segment or adds a new one, so that `bytes` more bytes fit. An origin starts with a
    /// small segment.
    fn reserve(&mut self, pool: &mut Pool, bytes: usize) {
        let first = self.position + 1;
        let base = self.written;
        let full = pool.full_segment_size();
        let capacity = match self.chunks.back_mut() {
            Some(Chunk::Segment(tail)) if tail.len() + bytes <= full => {
                let capacity = capacity_for(tail.len() + bytes).min(full);
                let mut grown = pool.take(capacity, first, base);
                grown.copy_from(tail);
                pool.recycle(core::mem::replace(tail, grown));
                return;
            }
            Some(Chunk::Segment(_)) => full.max(capacity_for(bytes)),
            _ => capacity_for(bytes),
        };
        let segment = pool.take(capacity, first, base);
        self.add_chunk(pool, Chunk::Segment(segment));
    }

    fn add_chunk(&mut self, pool: &mut Pool, chunk: Chunk) {
        if self.chunks.is_empty() {
            pool.count_origin(true);
        }
        self.chunks.push_back(chunk);
    }

    /// Appends the events of a received batch that are not stored yet. The batch has `count` events, starting
    /// at sequence number `first`.
    ///
    /// A batch is accepted only if it continues the log. This is what makes delivery ordered and free of
    /// duplicates.
    pub(super) fn accept(&mut self, pool: &mut Pool, first: u64, count: u32, events: &Bytes) -> Accepted {
        let Some(last) = last_sequence_number(first, count) else { return Accepted::Malformed };
        let next = self.position + 1;
        if last <= self.position {
            return Accepted::Known;
        }
        if first > next {
            return Accepted::Early { next };
        }
        // Batches from different peers can overlap, so skip the prefix that is already stored.
        let known = next - first;
        let Some(new) = without_prefix(events, known, count) else { return Accepted::Malformed };
        let count = (u64::from(count) - known) as u32;
        match should_share_received(new.len(), count.into()) {
            true => self.push_shared(pool, count, new.clone()),
            false => self.push(pool, count, &new),
        }
        Accepted::Deliver { first: next, count, events: new }
    }

    /// Appends events recovered from disk, skipping known ones and splitting the rest into batches that fit
    /// into a frame.
    ///
    /// Returns `false` if earlier events are missing or `events` does not contain exactly `count` events.
    pub(super) fn restore(&mut self, pool: &mut Pool, first: u64, count: u32, events: &[u8]) -> bool {
        // The restored checkpoint may already have moved the position past these events. If the log is empty,
        // move the position back, so that the events are stored and available to peers.
        if self.chunks.is_empty() && (1..=self.position).contains(&first) {
            self.position = first - 1;
        }
        let next = self.position + 1;
        let is_whole = events_len(events, count.into()) == Some(events.len());
        if first > next || !is_whole || last_sequence_number(first, count).is_none() {
            return false;
        }
        let known = (next - first).min(count.into());
        let mut rest = &events[events_len(events, known).expect("the events were validated above")..];
        while !rest.is_empty() {
            let (count, len) = match fitting_prefix(rest, MAX_RUN) {
                (0, _) => (1, events_len(rest, 1).expect("the events were validated above")),
                run => run,
            };
            self.push(pool, count, &rest[..len]);
            rest = &rest[len..];
        }
        true
    }

    /// Handles a received fragment. `max` is the maximum event size.
    pub(super) fn accept_fragment(
        &mut self,
        pool: &mut Pool,
        part: FragmentRef<'_>,
        max: usize,
    ) -> FragmentAccepted {
        if !part.is_well_formed(max) {
            return FragmentAccepted::Malformed;
        }
        let next = self.position + 1;
        if part.seq <= self.position {
            return FragmentAccepted::Known;
        }
        if part.seq > next || !self.assemble(pool, part) {
            return FragmentAccepted::Early { next };
        }
        match self.assembly.as_ref().map_or(0, Assembly::missing) {
            0 => self.finish_assembly(pool),
            missing => FragmentAccepted::More { missing },
        }
    }

    /// Adds a fragment of the next event. Returns `false` if an earlier fragment is missing.
    fn assemble(&mut self, pool: &mut Pool, part: FragmentRef<'_>) -> bool {
        let total = part.total as usize;
        let offset = part.offset as usize;
        // Only a first fragment starts a reassembly. A repeated first fragment of the same event does not
        // discard the bytes received so far.
        if offset == 0
            && !self.assembly.as_ref().is_some_and(|assembly| assembly.matches_event(part.seq, total))
        {
            self.drop_assembly(pool);
            self.assembly = Some(Assembly::new(part.seq, total));
        }
        match &mut self.assembly {
            Some(assembly) if assembly.matches_event(part.seq, total) => {
                assembly.add(pool, offset, part.bytes)
            }
            _ => false,
        }
    }

    fn finish_assembly(&mut self, pool: &mut Pool) -> FragmentAccepted {
        let Some(assembly) = self.assembly.take() else { return FragmentAccepted::Malformed };
        pool.uncharge(assembly.cost());
        let Some(event) = assembly.into_event() else { return FragmentAccepted::Malformed };
        match event.len() > MAX_RUN {
            true => self.push_shared(pool, 1, event.clone()),
            false => self.push(pool, 1, &event),
        }
        FragmentAccepted::Deliver { first: self.position, count: 1, events: event }
    }

    /// Reads the next batch of events or the next fragment, and advances `cursor`. `room` is the available
    /// credit, and `piece` is the maximum size of one read.
    pub(super) fn read(&self, cursor: &mut Cursor, room: usize, piece: usize) -> Piece<'_> {
        cursor.next = cursor.next.max(1);
        if cursor.next > self.position {
            return Piece::End;
        }
        // Eviction does not update cursors, so a slow reader discovers here that it has been overtaken.
        if cursor.next <= self.floor() {
            *cursor = Cursor::at(self.floor() + 1);
            return Piece::Gone { next: cursor.next };
        }
        match self.chunk_of(cursor.next) {
            Some(chunk) => chunk.read(cursor, room, piece),
            None => Piece::End,
        }
    }

    /// Returns the retained events after `seq` as `(first, count, events)`, one item per chunk.
    pub(super) fn after(&self, seq: u64) -> impl Iterator<Item = (u64, u32, &[u8])> {
        self.chunks.iter().filter(move |chunk| chunk.last() > seq).map(move |chunk| {
            let first = chunk.first().max(seq + 1);
            let (count, events) = chunk.piece(first, usize::MAX);
            (first, count, events)
        })
    }

    /// Returns the buffer that holds event `seq`, if it can be shared.
    pub(super) fn memory(&self, seq: u64) -> Option<&Bytes> {
        match self.chunk_of(seq)? {
            Chunk::Shared { events, .. } => Some(events),
            Chunk::Segment(_) => None,
        }
    }

    /// Returns the chunk that holds event `seq`. The last chunk is checked first, since most cursors are near
    /// the end.
    fn chunk_of(&self, seq: u64) -> Option<&Chunk> {
        let back = self.chunks.back().filter(|chunk| chunk.first() <= seq && seq <= chunk.last());
        back.or_else(|| self.chunks.get(self.chunks.partition_point(|chunk| chunk.last() < seq)))
    }

    /// Drops the chunks that end at or before `upto`, but keeps the last chunk and at least `kept` bytes.
    /// Returns whether any were dropped.
    pub(super) fn retire(&mut self, pool: &mut Pool, upto: u64, kept: usize) -> bool {
        let before = self.chunks.len();
        while self.chunks.front().is_some_and(|chunk| chunk.last() <= upto)
            && let Some(next) = self.chunks.get(1)
            && self.written - next.bytes_before(next.first()) >= kept as u64
        {
            self.drop_first_chunk(pool);
        }
        self.chunks.len() < before
    }

    /// Returns whether the oldest chunk can be evicted without dropping an event above `protected`. `None`
    /// protects nothing.
    pub(super) fn is_evictable(&self, protected: Option<u64>) -> bool {
        self.chunks.front().is_some_and(|oldest| protected.is_none_or(|upto| oldest.last() <= upto))
    }

    /// Returns the last sequence number of the oldest chunk if that chunk makes up most of the log.
    ///
    /// That is the case if it is the only chunk, or if it is a single event that is larger than `MAX_RUN` and
    /// at least as large as the rest of the log. Evicting such a chunk before it is forwarded would lose its
    /// events for all downstream nodes.
    pub(super) fn end_of_main_chunk(&self) -> Option<u64> {
        let oldest = self.chunks.front()?;
        let is_long = matches!(oldest, Chunk::Shared { events, .. } if events.len() > MAX_RUN);
        let after = self.cost() - oldest.cost();
        (after == 0 || (is_long && after <= oldest.cost())).then(|| oldest.last())
    }

    /// Returns whether the log holds any chunks.
    pub(super) fn holds_chunks(&self) -> bool {
        !self.chunks.is_empty()
    }

    /// Drops the oldest chunk and returns the number of events in it.
    pub(super) fn drop_oldest(&mut self, pool: &mut Pool) -> usize {
        let before = self.floor();
        self.drop_first_chunk(pool);
        (self.floor() - before) as usize
    }

    /// Advances the position to `seq`. Retained events are dropped, because a log cannot contain holes.
    pub(super) fn skip_to(&mut self, pool: &mut Pool, seq: u64) {
        let seq = seq.min(LAST_SEQUENCE);
        if seq > self.position {
            self.clear(pool);
            self.position = seq;
        }
    }

    /// Drops all events and returns their memory to the pool.
    pub(super) fn clear(&mut self, pool: &mut Pool) {
        while !self.chunks.is_empty() {
            self.drop_first_chunk(pool);
        }
        // Free the deque's allocation too, since most cleared logs are never used again.
        self.chunks = VecDeque::new();
        self.drop_assembly(pool);
    }

    fn drop_first_chunk(&mut self, pool: &mut Pool) {
        match self.chunks.pop_front() {
            Some(Chunk::Segment(segment)) => pool.recycle(segment),
            Some(Chunk::Shared { events, .. }) => {
                pool.uncharge(events.len());
                pool.recycle_buffer(events);
            }
            None => return,
        }
        if self.chunks.is_empty() {
            pool.count_origin(false);
        }
    }

    /// Drops the partial event if it has arrived whole in the meantime.
    fn drop_stale_assembly(&mut self, pool: &mut Pool) {
        if self.assembly.as_ref().is_some_and(|assembly| assembly.seq() <= self.position) {
            self.drop_assembly(pool);
        }
    }

    /// Drops the partial event if no fragment has arrived since the previous call.
    pub(super) fn drop_stalled_assembly(&mut self, pool: &mut Pool) {
        if self.assembly.as_mut().is_some_and(Assembly::has_stalled) {
            self.drop_assembly(pool);
        }
    }

    /// Drops the partial event, if any.
    fn drop_assembly(&mut self, pool: &mut Pool) {
        if let Some(assembly) = self.assembly.take() {
            pool.uncharge(assembly.cost());
        }
    }
}

/// Returns the last sequence number of `count` events starting at `first`, or `None` if that range is
/// invalid.
fn last_sequence_number(first: u64, count: u32) -> Option<u64> {
    if first == 0 || count == 0 {
        return None;
    }
    first.checked_add(u64::from(count) - 1).filter(|last| *last <= LAST_SEQUENCE)
}

/// Returns `events` without the first `known` events. Returns `None` if `events` does not contain exactly
/// `count` events or is longer than `MAX_RUN`.
fn without_prefix(events: &Bytes, known: u64, count: u32) -> Option<Bytes> {
    if events.len() > MAX_RUN {
        return None;
    }
    let start = events_len(events, known)?;
    let new = events.slice(start..);
    (events_len(&new, u64::from(count) - known)? == new.len()).then_some(new)
}
