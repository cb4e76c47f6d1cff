//! The event history: which events of each origin are known, and which are retained. Each event is stored once, in its wire format. Links read it
//! through cursors.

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

/// The highest sequence number. The number above it can only be the next one, so numbers never wrap.
pub const LAST_SEQUENCE: u64 = u64::MAX - 1;

/// The position of a reader in the events of one origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// The sequence number of the next event.
    pub next: u64,
    /// The bytes of it that were read, if it is sent in fragments.
    pub offset: u32,
}

impl Cursor {
    /// At the start of event `next`.
    pub const fn at(next: u64) -> Cursor {
        Cursor { next, offset: 0 }
    }
}

/// The result of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Piece<'a> {
    /// `count` whole events from `first` on, at most [`MAX_RUN`] bytes.
    Run {
        /// The sequence number of the first event.
        first: u64,
        /// The number of events.
        count: u32,
        /// The events with their headers.
        events: &'a [u8],
    },
    /// A part of an event that is longer than a run.
    Fragment {
        /// The sequence number of the event.
        seq: u64,
        /// The length of the event with its header.
        total: u32,
        /// The offset of the part.
        offset: u32,
        /// The part.
        bytes: &'a [u8],
    },
    /// The event at the cursor was dropped. The cursor has moved to `next`.
    Gone {
        /// The oldest retained event, or the next one to be appended.
        next: u64,
    },
    /// The next event is longer than the room. The cursor has not moved.
    NoRoom,
    /// There are no further events.
    End,
}

/// The effect of a received run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Accepted {
    /// These events are the next ones. They were stored and must be delivered.
    Deliver {
        /// The sequence number of the first new event.
        first: u64,
        /// The number of new events.
        count: u32,
        /// The events with their headers.
        events: Bytes,
    },
    /// Events before the run are missing. Nothing was stored.
    Early {
        /// The first missing event.
        next: u64,
    },
    /// All events were known.
    Known,
    /// The events contradict their number. Nothing was stored.
    Malformed,
}

/// The effect of a received fragment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FragmentAccepted {
    /// The event is not complete.
    More {
        /// The number of missing bytes.
        missing: usize,
    },
    /// The event is complete and the next one. It was stored and must be delivered.
    Deliver {
        /// Its sequence number.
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
    /// The event was known.
    Known,
    /// The event contradicts its length. Its fragments were dropped.
    Malformed,
}

/// A fragment that arrived.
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

/// The events of all origins, within one bound.
#[derive(Debug)]
pub struct History {
    me: Life,
    max_event: usize,
    logs: Table<Life, Log>,
    pool: Pool,
}

impl History {
    /// An empty history of the life `me`. [`History::evict`] reduces it to `bound` bytes. The body of an event has at most `max_message` bytes.
    pub fn new(me: Life, bound: usize, max_message: usize) -> History {
        let mut logs = Table::default();
        logs.insert(me, Log::at(0));
        History { me, max_event: max_message + EVENT_HEADER, logs, pool: Pool::new(bound) }
    }

    /// This node takes another life before it has emitted anything.
    pub fn reboot(&mut self, me: Life) {
        debug_assert!(self.position(self.me) == 0, "a joiner emits nothing");
        self.logs.remove(&self.me);
        self.logs.insert(me, Log::at(0));
        self.me = me;
    }

    /// Appends own events, unless there are more than [`History::numbers_left`]. Returns the last sequence number. A large batch is stored
    /// without a copy. Then `bytes` gets other memory, if there is any to reuse.
    pub fn append(&mut self, marks: &[RunMark], bytes: &mut Vec<u8>) -> u64 {
        let events: u64 = marks.iter().map(|mark| u64::from(mark.count)).sum();
        let log = self.logs.get_mut(&self.me).expect("the own log is never removed");
        if events > log.numbers_left() {
            return log.position();
        }
        let end = |at: usize| marks.get(at + 1).map_or(bytes.len(), |next| next.start);
        let runs = marks.iter().enumerate().map(|(at, mark)| (mark.count, mark.start..end(at)));
        if chunk::fills(bytes.len(), bytes.capacity()) {
            let runs: Vec<_> = runs.collect();
            let shared = Bytes::from(core::mem::replace(bytes, self.pool.take_buffer()));
            runs.into_iter()
                .for_each(|(count, run)| log.push_shared(&mut self.pool, count, shared.slice(run)));
        } else {
            runs.for_each(|(count, run)| log.push(&mut self.pool, count, &bytes[run]));
        }
        log.position()
    }

    /// The number of events that can still be appended. No process lives long enough to use them up.
    pub fn numbers_left(&self) -> u64 {
        LAST_SEQUENCE - self.position(self.me)
    }

    /// A run of `count` events of `origin` arrived, the first of which is `first`.
    pub fn accept(&mut self, origin: Life, first: u64, count: u32, events: &Bytes) -> Accepted {
        if origin == self.me {
            let known = first != 0
                && count != 0
                && first.saturating_add(u64::from(count) - 1) <= self.position(origin);
            return if known { Accepted::Known } else { Accepted::Malformed };
        }
        self.accept_with(origin, |log, pool| log.accept(pool, first, count, events))
    }

    /// Another life's events, as a disk holds them: any number, of any length. `false` if events before them are missing, or if they contradict
    /// their number. Nothing was stored then.
    pub fn restore(&mut self, origin: Life, first: u64, count: u32, events: &[u8]) -> bool {
        debug_assert!(origin != self.me, "this life has emitted nothing yet");
        self.accept_with(origin, |log, pool| log.restore(pool, first, count, events))
    }

    /// The part of event `seq` at `offset` arrived. The event has `total` bytes with its header. Only the next event of each origin is put together.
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

    /// Adds an unknown origin only if something was accepted from it.
    fn accept_with<T>(&mut self, origin: Life, accept: impl FnOnce(&mut Log, &mut Pool) -> T) -> T {
        if let Some(log) = self.logs.get_mut(&origin) {
            return accept(log, &mut self.pool);
        }
        let mut log = Log::at(0);
        let accepted = accept(&mut log, &mut self.pool);
        if !log.is_blank() {
            self.logs.insert(origin, log);
        }
        accepted
    }

    /// The next events of `origin` at the cursor, at most `room` bytes. Moves the cursor past them.
    pub fn read(&self, origin: Life, cursor: &mut Cursor, room: usize) -> Piece<'_> {
        self.read_in_pieces(origin, cursor, room, MAX_RUN)
    }

    /// As [`History::read`], but at most `piece` bytes at a time. A longer event is read in fragments if there is room for all of it.
    pub fn read_in_pieces(&self, origin: Life, cursor: &mut Cursor, room: usize, piece: usize) -> Piece<'_> {
        self.logs.get(&origin).map_or(Piece::End, |log| log.read(cursor, room, piece))
    }

    /// The retained events of `origin` after `seq`, in runs of any length: the first number, the count and the events.
    pub fn after(&self, origin: Life, seq: u64) -> impl Iterator<Item = (u64, u32, &[u8])> {
        self.logs.get(&origin).into_iter().flat_map(move |log| log.after(seq))
    }

    /// The memory of event `seq` of `origin`, if links can share it instead of copying the event.
    pub fn memory(&self, origin: Life, seq: u64) -> Option<&Bytes> {
        self.logs.get(&origin)?.memory(seq)
    }

    /// The last event of `origin` that is known without a hole, or 0.
    pub fn position(&self, origin: Life) -> u64 {
        self.logs.get(&origin).map_or(0, Log::position)
    }

    /// No event of `origin` up to this one is retained.
    pub fn floor(&self, origin: Life) -> u64 {
        self.logs.get(&origin).map_or(0, Log::floor)
    }

    /// Whether `origin` has an entry in the vector.
    pub fn knows(&self, origin: Life) -> bool {
        self.logs.contains_key(&origin)
    }

    /// The position of every origin, including this node and those at 0.
    pub fn vector(&self) -> Vector {
        self.logs.iter().map(|(origin, log)| (*origin, log.position())).collect()
    }

    /// The retained bytes of `origin` after event `seq`, rounded up to whole runs.
    pub fn bytes_after(&self, origin: Life, seq: u64) -> u64 {
        self.logs.get(&origin).map_or(0, |log| log.bytes_after(seq))
    }

    /// Continues after event `seq` of `origin`, because this node joined later, restored a state, or reported a gap. Drops the earlier events. No
    /// effect if the position is not lower.
    pub fn skip_to(&mut self, origin: Life, seq: u64) {
        let log = self.logs.get_or_insert_with(origin, || Log::at(0));
        let before = log.cost();
        log.skip_to(&mut self.pool, seq);
        debug_assert!(before == 0 || self.adds_up()); // it looks at all logs
    }

    /// Forgets `origin`, unless it is this node.
    pub fn forget(&mut self, origin: Life) {
        if origin != self.me
            && let Some(mut log) = self.logs.remove(&origin)
            && log.cost() > 0
        {
            log.clear(&mut self.pool);
            debug_assert!(self.adds_up());
        }
    }

    /// Drops the events of `origin`, unless it is this node, and keeps its position.
    pub fn drop_events(&mut self, origin: Life) {
        if origin != self.me
            && let Some(log) = self.logs.get_mut(&origin)
            && log.cost() > 0
        {
            log.clear(&mut self.pool);
            debug_assert!(self.adds_up());
        }
    }

    /// Drops the received part of an event if nothing of it has arrived since the last call.
    pub fn drop_stalled_event(&mut self, origin: Life) {
        if let Some(log) = self.logs.get_mut(&origin) {
            log.drop_stalled_assembly(&mut self.pool);
        }
    }

    /// All members have acknowledged the events of `origin` up to `upto`. Drops them, except the latest, for clusters that merge with this one: an
    /// eighth of the bound for all origins together.
    pub fn retire(&mut self, origin: Life, upto: u64) {
        let kept = self.pool.kept();
        if let Some(log) = self.logs.get_mut(&origin)
            && log.retire(&mut self.pool, upto, kept)
        {
            debug_assert!(self.adds_up()); // only here, since it looks at all logs
        }
    }

    /// Whether [`History::evict`] is needed: the bound is exceeded, or would be with one more segment.
    pub fn is_full(&self) -> bool {
        self.pool.is_tight()
    }

    /// Drops the oldest chunk of the largest log, until one more segment fits into the bound. Returns the number of dropped events. Two kinds of
    /// events stay, even if the bound is exceeded: those above the origin's entry in `protect`, and the main part of a log while it is `under_way` to
    /// others. Otherwise events that are longer than their share would reach nobody.
    pub fn evict(&mut self, protect: &Vector, under_way: impl Fn(Life, u64) -> bool) -> usize {
        let (mut dropped, mut kept) = (0, Vec::new());
        while self.is_full() {
            if self.pool.release(1) {
                continue;
            }
            let largest = self.largest_evictable(protect, &kept);
            match largest.and_then(|origin| Some((origin, self.logs.get_mut(&origin)?))) {
                Some((origin, log))
                    if log.end_of_main_chunk().is_some_and(|last| under_way(origin, last)) =>
                {
                    kept.push(origin);
                }
                Some((_, log)) => dropped += log.drop_oldest(&mut self.pool),
                None if self.pool.is_over() && self.pool.release(0) => {}
                None => break,
            }
        }
        debug_assert!(self.adds_up());
        dropped
    }

    fn largest_evictable(&self, protect: &Vector, kept: &[Life]) -> Option<Life> {
        let evictable = self
            .logs
            .iter()
            .filter(|(origin, log)| log.is_evictable(protect.get(origin).copied()) && !kept.contains(origin));
        evictable.max_by_key(|(_, log)| log.cost()).map(|(origin, _)| *origin)
    }

    /// All memory, used or not: events, fragments and free segments.
    pub fn bytes(&self) -> usize {
        self.pool.bytes()
    }

    fn adds_up(&self) -> bool {
        let logs: usize = self.logs.values().map(Log::cost).sum();
        let origins = self.logs.values().filter(|log| log.holds_chunks()).count();
        logs + self.pool.free_bytes() == self.pool.bytes() && origins == self.pool.origins()
    }
}
