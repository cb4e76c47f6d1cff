//! The event history, which tracks the position of each origin and retains recent events for retransmission.
//!
//! Each event is stored once, in wire format. Links read it through cursors, so there are no per-peer send
//! queues.

mod assembly;
mod chunk;
mod forgotten;
mod log;
mod pool;
mod segment;

pub use forgotten::Forgotten;

use crate::claim::{EVENT_HEADER, RunMark, Vector};
use crate::config::MAX_RUN;
use crate::id::Life;
use crate::table::Table;
use alloc::vec::Vec;
use bytes::Bytes;
use log::Log;
use pool::Pool;

/// The highest valid sequence number. `position + 1` therefore never overflows.
pub const LAST_SEQUENCE: u64 = u64::MAX - 1;

/// A read position in the events of one origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// The sequence number of the next event.
    pub next: u64,
    /// How many bytes of that event have already been read as fragments.
    pub offset: u32,
}

impl Cursor {
    /// Creates a cursor at the start of event `next`.
    pub const fn at(next: u64) -> Cursor {
        Cursor { next, offset: 0 }
    }
}

/// The result of reading at a cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Piece<'a> {
    /// `count` whole events starting at `first`, at most [`MAX_RUN`] bytes in total.
    Run {
        /// The sequence number of the first event.
        first: u64,
        /// The number of events.
        count: u32,
        /// The events with their headers.
        events: &'a [u8],
    },
    /// A fragment of an event that is too large for one read.
    Fragment {
        /// The sequence number of the event.
        seq: u64,
        /// The length of the whole event, including its header.
        total: u32,
        /// The offset of this fragment within the event.
        offset: u32,
        /// The fragment's bytes.
        bytes: &'a [u8],
    },
    /// The event at the cursor is no longer retained. The cursor has moved to `next`.
    Gone {
        /// The oldest retained event, or the next one to be appended.
        next: u64,
    },
    /// The next event does not fit into the available space. The cursor has not moved.
    NoRoom,
    /// There are no further events.
    End,
}

/// The result of accepting a *run*, a received batch of consecutive events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Accepted {
    /// These events continue the log. They were stored and must be delivered.
    Deliver {
        /// The sequence number of the first new event.
        first: u64,
        /// The number of new events.
        count: u32,
        /// The events with their headers.
        events: Bytes,
    },
    /// Events before this batch are missing. Nothing was stored.
    Early {
        /// The first missing event.
        next: u64,
    },
    /// All events were duplicates.
    Known,
    /// The content of the batch does not match its count or sequence numbers. Nothing was stored.
    Malformed,
}

/// The result of accepting a fragment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FragmentAccepted {
    /// The event is still incomplete.
    More {
        /// The number of missing bytes.
        missing: usize,
    },
    /// The event is complete and continues the log. It was stored and must be delivered.
    Deliver {
        /// The event's sequence number.
        first: u64,
        /// Always 1.
        count: u32,
        /// The event with its header.
        events: Bytes,
    },
    /// Events or fragments before this one are missing. Nothing was stored.
    Early {
        /// The first missing event.
        next: u64,
    },
    /// The event was a duplicate.
    Known,
    /// The fragment is invalid, or the reassembled event does not match its announced length.
    Malformed,
}

/// A received fragment.
#[derive(Clone, Copy)]
struct FragmentRef<'a> {
    seq: u64,
    total: u32,
    offset: u32,
    bytes: &'a [u8],
}

impl FragmentRef<'_> {
    fn is_well_formed(&self, max: usize) -> bool {
        let rest = self.total.checked_sub(self.offset);
        (1..=LAST_SEQUENCE).contains(&self.seq)
            && (EVENT_HEADER..=max).contains(&(self.total as usize))
            && !self.bytes.is_empty()
            && rest.is_some_and(|rest| self.bytes.len() <= rest as usize)
    }
}

/// The event logs of all origins, which share one memory bound.
#[derive(Debug)]
pub struct History {
    me: Life,
    max_event: usize,
    logs: Table<Life, Log>,
    pool: Pool,
}

impl History {
    /// Creates an empty history for the local process `me`.
    ///
    /// [`History::evict`] shrinks it to `bound` bytes. `max_message` is the maximum size of an event body.
    pub fn new(me: Life, bound: usize, max_message: usize) -> History {
        let mut logs = Table::default();
        logs.insert(me, Log::at(0));
        History { me, max_event: max_message + EVENT_HEADER, logs, pool: Pool::new(bound) }
    }

    /// Replaces the local process after a change of boot number. Only valid before the first event is
    /// emitted.
    pub fn set_local_process(&mut self, me: Life) {
        debug_assert!(self.position(self.me) == 0, "cannot change the boot number after emitting events");
        self.logs.remove(&self.me);
        self.logs.insert(me, Log::at(0));
        self.me = me;
    }

    /// Appends this node's own events and returns the last sequence number. Does nothing if the number of
    /// events exceeds [`History::numbers_left`].
    ///
    /// A large batch is stored without copying. `bytes` is then replaced by an empty buffer, recycled if
    /// possible.
    pub fn append(&mut self, marks: &[RunMark], bytes: &mut Vec<u8>) -> u64 {
        let events: u64 = marks.iter().map(|mark| u64::from(mark.count)).sum();
        let log = self.logs.get_mut(&self.me).expect("the local log is never removed");
        if events > log.numbers_left() {
            return log.position();
        }
        let end = |at: usize| marks.get(at + 1).map_or(bytes.len(), |next| next.start);
        let runs = marks.iter().enumerate().map(|(at, mark)| (mark.count, mark.start..end(at)));
        if chunk::should_share_emitted(bytes.len(), bytes.capacity()) {
            let runs: Vec<_> = runs.collect();
            let shared = Bytes::from(core::mem::replace(bytes, self.pool.take_buffer()));
            runs.into_iter()
                .for_each(|(count, run)| log.push_shared(&mut self.pool, count, shared.slice(run)));
        } else {
            runs.for_each(|(count, run)| log.push(&mut self.pool, count, &bytes[run]));
        }
        log.position()
    }

    /// Returns how many more events can be appended. No process runs long enough to exhaust this.
    pub fn numbers_left(&self) -> u64 {
        LAST_SEQUENCE - self.position(self.me)
    }

    /// Accepts a received batch of `count` events of `origin`, starting at sequence number `first`.
    pub fn accept(&mut self, origin: Life, first: u64, count: u32, events: &Bytes) -> Accepted {
        // Only `append` may extend the local log. A peer can at most echo events that exist.
        if origin == self.me {
            let known = first != 0
                && count != 0
                && first.saturating_add(u64::from(count) - 1) <= self.position(origin);
            return if known { Accepted::Known } else { Accepted::Malformed };
        }
        self.accept_with(origin, |log, pool| log.accept(pool, first, count, events))
    }

    /// Appends another process's events recovered from disk, with no limit on their number or size.
    ///
    /// Returns `false` and stores nothing if earlier events are missing or `events` does not contain exactly
    /// `count` events.
    pub fn restore(&mut self, origin: Life, first: u64, count: u32, events: &[u8]) -> bool {
        debug_assert!(origin != self.me, "cannot restore events of the current process");
        self.accept_with(origin, |log, pool| log.restore(pool, first, count, events))
    }

    /// Accepts the fragment at `offset` of event `seq`, which is `total` bytes long including its header.
    ///
    /// Only the next event of each origin is reassembled.
    pub fn accept_fragment(
        &mut self,
        origin: Life,
        seq: u64,
        total: u32,
        offset: u32,
        bytes: &Bytes,
    ) -> FragmentAccepted {
        if origin == self.me {
            let known = seq != 0 && seq <= self.position(origin);
            return if known { FragmentAccepted::Known } else { FragmentAccepted::Malformed };
        }
        let max = self.max_event;
        let part = FragmentRef { seq, total, offset, bytes };
        self.accept_with(origin, |log, pool| log.accept_fragment(pool, part, max))
    }

    /// Runs `accept` on the origin's log. A log for an unknown origin is kept only if it accepted something.
    fn accept_with<T>(&mut self, origin: Life, accept: impl FnOnce(&mut Log, &mut Pool) -> T) -> T {
        if let Some(log) = self.logs.get_mut(&origin) {
            return accept(log, &mut self.pool);
        }
        // Invalid or out-of-order frames must not add entries to the version vector.
        let mut log = Log::at(0);
        let accepted = accept(&mut log, &mut self.pool);
        if !log.is_unused() {
            self.logs.insert(origin, log);
        }
        accepted
    }

    /// Reads at most `room` bytes of the events of `origin` at the cursor, and advances the cursor.
    pub fn read(&self, origin: Life, cursor: &mut Cursor, room: usize) -> Piece<'_> {
        self.read_in_pieces(origin, cursor, room, MAX_RUN)
    }

    /// Like [`History::read`], but reads at most `piece` bytes at a time. A larger event is read in
    /// fragments, provided that all of it fits into `room`.
    pub fn read_in_pieces(&self, origin: Life, cursor: &mut Cursor, room: usize, piece: usize) -> Piece<'_> {
        self.logs.get(&origin).map_or(Piece::End, |log| log.read(cursor, room, piece))
    }

    /// Returns the retained events of `origin` after `seq` as `(first, count, events)` batches of any size.
    pub fn after(&self, origin: Life, seq: u64) -> impl Iterator<Item = (u64, u32, &[u8])> {
        self.logs.get(&origin).into_iter().flat_map(move |log| log.after(seq))
    }

    /// Returns the buffer that holds event `seq` of `origin`, if links can share it instead of copying the
    /// event.
    pub fn memory(&self, origin: Life, seq: u64) -> Option<&Bytes> {
        self.logs.get(&origin)?.memory(seq)
    }

    /// Returns the highest contiguous sequence number of `origin`, or 0.
    pub fn position(&self, origin: Life) -> u64 {
        self.logs.get(&origin).map_or(0, Log::position)
    }

    /// Returns the highest sequence number of `origin` that is no longer retained.
    pub fn floor(&self, origin: Life) -> u64 {
        self.logs.get(&origin).map_or(0, Log::floor)
    }

    /// Returns whether `origin` has an entry in the version vector.
    pub fn knows(&self, origin: Life) -> bool {
        self.logs.contains_key(&origin)
    }

    /// Returns the version vector, including this node and origins at position 0.
    pub fn vector(&self) -> Vector {
        self.logs.iter().map(|(origin, log)| (*origin, log.position())).collect()
    }

    /// Returns the size of the retained events of `origin` after event `seq`, rounded up to whole batches.
    pub fn bytes_after(&self, origin: Life, seq: u64) -> u64 {
        self.logs.get(&origin).map_or(0, |log| log.bytes_after(seq))
    }

    /// Advances the position of `origin` to `seq` and drops its retained events. Does nothing if the position
    /// is already that high.
    ///
    /// Used after a join, a restored snapshot or a gap.
    pub fn skip_to(&mut self, origin: Life, seq: u64) {
        let log = self.logs.get_or_insert_with(origin, || Log::at(0));
        let before = log.cost();
        log.skip_to(&mut self.pool, seq);
        // Checked only if memory changed, since the check scans all logs.
        debug_assert!(before == 0 || self.accounting_is_consistent());
    }

    /// Removes `origin` from the history, unless it is this node.
    pub fn forget(&mut self, origin: Life) {
        if origin != self.me
            && let Some(mut log) = self.logs.remove(&origin)
            && log.cost() > 0
        {
            log.clear(&mut self.pool);
            debug_assert!(self.accounting_is_consistent());
        }
    }

    /// Drops the events of `origin` but keeps its position. Does nothing for this node's own events.
    pub fn drop_events(&mut self, origin: Life) {
        if origin != self.me
            && let Some(log) = self.logs.get_mut(&origin)
            && log.cost() > 0
        {
            log.clear(&mut self.pool);
            debug_assert!(self.accounting_is_consistent());
        }
    }

    /// Drops a partially received event if no fragment has arrived since the previous call.
    pub fn drop_stalled_event(&mut self, origin: Life) {
        if let Some(log) = self.logs.get_mut(&origin) {
            log.drop_stalled_assembly(&mut self.pool);
        }
    }

    /// Drops the events of `origin` up to `upto`, which all members have acknowledged.
    ///
    /// The most recent events are kept anyway, for clusters that merge with this one later. Across all
    /// origins, they take an eighth of the memory limit.
    pub fn retire(&mut self, origin: Life, upto: u64) {
        let kept = self.pool.retained_per_origin();
        if let Some(log) = self.logs.get_mut(&origin)
            && log.retire(&mut self.pool, upto, kept)
        {
            // Checked only if something was dropped, since the check scans all logs.
            debug_assert!(self.accounting_is_consistent());
        }
    }

    /// Returns whether [`History::evict`] is needed, because the bound is exceeded or one more segment would
    /// exceed it.
    pub fn is_full(&self) -> bool {
        self.pool.needs_eviction()
    }

    /// Evicts the oldest chunks of the largest logs until one more segment fits, and returns the number of
    /// evicted events.
    ///
    /// Two kinds of events are kept even if the bound is exceeded:
    ///
    /// - Events above the origin's entry in `protect`.
    /// - A chunk that makes up most of its log, while `is_being_sent` reports that it is still being sent.
    ///   Otherwise an event larger than its origin's share of the memory could never be forwarded.
    pub fn evict(&mut self, protect: &Vector, is_being_sent: impl Fn(Life, u64) -> bool) -> usize {
        let mut dropped = 0;
        let mut kept = Vec::new();
        while self.is_full() {
            // Free unused pool memory before evicting events, but keep one spare segment for the next append.
            if self.pool.release(1) {
                continue;
            }
            let largest = self.largest_evictable(protect, &kept);
            match largest.and_then(|origin| Some((origin, self.logs.get_mut(&origin)?))) {
                Some((origin, log))
                    if log.end_of_main_chunk().is_some_and(|last| is_being_sent(origin, last)) =>
                {
                    // Skip this log from now on, which also guarantees that the loop terminates.
                    kept.push(origin);
                }
                Some((_, log)) => dropped += log.drop_oldest(&mut self.pool),
                // Nothing is left to evict. Give up the spare segment only if the bound is actually exceeded.
                None if self.pool.exceeds_bound() && self.pool.release(0) => {}
                None => break,
            }
        }
        debug_assert!(self.accounting_is_consistent());
        dropped
    }

    fn largest_evictable(&self, protect: &Vector, kept: &[Life]) -> Option<Life> {
        let evictable = self
            .logs
            .iter()
            .filter(|(origin, log)| log.is_evictable(protect.get(origin).copied()) && !kept.contains(origin));
        evictable.max_by_key(|(_, log)| log.cost()).map(|(origin, _)| *origin)
    }

    /// Returns the total allocated bytes: events, partial events and free segments.
    pub fn bytes(&self) -> usize {
        self.pool.bytes()
    }

    /// Checks that the pool's accounting matches the logs.
    fn accounting_is_consistent(&self) -> bool {
        let logs: usize = self.logs.values().map(Log::cost).sum();
        let origins = self.logs.values().filter(|log| log.holds_chunks()).count();
        logs + self.pool.free_bytes() == self.pool.bytes() && origins == self.pool.origins()
    }
}
