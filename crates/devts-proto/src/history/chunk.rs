//! Chunks, the unit of storage and eviction in the event history. Each chunk holds consecutive events of one
//! origin in contiguous memory.
//!
//! A *run* is a batch of consecutive events that fits into one frame.

use super::segment::{Segment, events_len, fitting_prefix};
use super::{Cursor, Piece};
use crate::config::MAX_RUN;
use bytes::Bytes;

/// Maximum payload of a fragment, whose frame header is longer than that of a run.
const MAX_FRAGMENT: usize = MAX_RUN - 64;
/// Minimum size of a batch that is stored without copying. Sharing keeps the whole source buffer of about 256
/// KiB alive, so it is not worthwhile for less.
const MIN_SHARED: usize = MAX_RUN / 4 * 3;
/// Minimum average event size for sharing a received batch. For smaller events, the copy is cheap compared
/// with running their handlers.
const MIN_SHARED_EVENT: usize = 1024;

#[derive(Debug)]
pub(super) enum Chunk {
    Segment(Segment),
    /// A large batch, or a single event larger than `MAX_RUN`, kept in the buffer in which it was emitted or
    /// received. `base` is the total size of the origin's earlier events.
    Shared {
        first: u64,
        count: u32,
        base: u64,
        events: Bytes,
    },
}

/// Returns whether an emitted batch fills enough of its buffer to be stored without copying.
pub(super) fn should_share_emitted(bytes: usize, capacity: usize) -> bool {
    bytes >= MIN_SHARED && capacity < 4 * bytes
}

/// Returns whether a received batch should be stored without copying.
pub(super) fn should_share_received(bytes: usize, events: u64) -> bool {
    bytes >= MIN_SHARED && bytes as u64 >= events * MIN_SHARED_EVENT as u64
}

impl Chunk {
    pub(super) fn first(&self) -> u64 {
        match self {
            Chunk::Segment(segment) => segment.first(),
            Chunk::Shared { first, .. } => *first,
        }
    }

    pub(super) fn last(&self) -> u64 {
        match self {
            Chunk::Segment(segment) => segment.last(),
            Chunk::Shared { first, count, .. } => first + u64::from(*count) - 1,
        }
    }

    /// Returns how many bytes the chunk counts towards the history's memory limit.
    pub(super) fn cost(&self) -> usize {
        match self {
            Chunk::Segment(segment) => segment.cost(),
            Chunk::Shared { events, .. } => events.len(),
        }
    }

    /// Returns the total size of the origin's events before the batch that contains event `seq`.
    pub(super) fn bytes_before(&self, seq: u64) -> u64 {
        match self {
            Chunk::Segment(segment) => segment.base() + segment.run_offset(seq) as u64,
            Chunk::Shared { base, .. } => *base,
        }
    }

    /// Returns as many whole events from `next` on as fit into `limit` bytes, together with their count.
    pub(super) fn piece(&self, next: u64, limit: usize) -> (u32, &[u8]) {
        match self {
            Chunk::Segment(segment) => segment.piece(next, limit),
            // Fast path that avoids walking the event headers, which are probably not in the CPU cache.
            Chunk::Shared { first, count, events, .. } if next == *first && events.len() <= limit => {
                (*count, events)
            }
            Chunk::Shared { first, events, .. } => {
                let rest = &events[events_len(events, next - first).expect("the event is in this chunk")..];
                let (count, len) = fitting_prefix(rest, limit);
                (count, &rest[..len])
            }
        }
    }

    /// Returns one event, including its header.
    fn event(&self, seq: u64) -> &[u8] {
        match self {
            Chunk::Segment(segment) => segment.event(seq),
            Chunk::Shared { first, events, .. } => {
                let rest = &events[events_len(events, seq - first).expect("the event is in this chunk")..];
                &rest[..events_len(rest, 1).expect("the event is in this chunk")]
            }
        }
    }

    /// See [`History::read_in_pieces`](super::History::read_in_pieces).
    pub(super) fn read(&self, cursor: &mut Cursor, room: usize, piece: usize) -> Piece<'_> {
        let first = cursor.next;
        if let Chunk::Shared { events, .. } = self
            && events.len() > MAX_RUN
        {
            // Always fragment an event larger than `MAX_RUN`, since the credit may never cover all of it.
            return read_fragment(events, cursor, room.min(piece));
        }
        if cursor.offset == 0 {
            let (count, events) = self.piece(first, room.min(piece).min(MAX_RUN));
            if count > 0 {
                *cursor = Cursor::at(first + u64::from(count));
                return Piece::Run { first, count, events };
            }
        }
        // The event does not fit into one piece, or is partly sent. Start fragmenting only if the credit
        // covers the whole event.
        match self.event(first) {
            event if cursor.offset == 0 && event.len() > room => Piece::NoRoom,
            event => read_fragment(event, cursor, room.min(piece)),
        }
    }
}

fn read_fragment<'a>(event: &'a [u8], cursor: &mut Cursor, room: usize) -> Piece<'a> {
    let seq = cursor.next;
    let offset = if (cursor.offset as usize) < event.len() { cursor.offset } else { 0 };
    let rest = &event[offset as usize..];
    let bytes = &rest[..rest.len().min(room).min(MAX_FRAGMENT)];
    if bytes.is_empty() {
        return Piece::NoRoom;
    }
    *cursor = match bytes.len() == rest.len() {
        true => Cursor::at(seq + 1),
        false => Cursor { next: seq, offset: offset + bytes.len() as u32 },
    };
    Piece::Fragment { seq, total: event.len() as u32, offset, bytes }
}
