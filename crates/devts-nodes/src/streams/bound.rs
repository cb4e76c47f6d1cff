//! `Bound`: the position up to which a subscription hides messages, also if it is from another store.
//!
//! A restored store has a new id, keeps the indexes of the restored messages, and continues at the wall-clock
//! time in microseconds. A cursor from another store does not say which of the restored messages precede it:
//! it can be from an empty store that ran before the restore. So it hides all of them.

use super::cursor::Cursor;
use super::log::Log;
use devts_store::__private::SKIPPED_VERSIONS;
use std::time::Duration;

/// The lower bound of a subscriber's cursor.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bound {
    requested: Cursor,
    /// What `requested` means in the store that the subscriber has last read.
    local: Cursor,
}

impl Bound {
    pub(super) const NONE: Bound = Bound::new(Cursor::INVALID);

    pub(super) const fn new(requested: Cursor) -> Bound {
        Bound { requested, local: requested }
    }

    /// Returns the position up to which the store of `position` is hidden. `applied` is the index that its
    /// Raft log has reached.
    pub(super) fn resolve(&mut self, position: Cursor, applied: u64, log: &Log) -> Cursor {
        if self.local.store != position.store {
            self.local = match self.requested.store {
                0 => Cursor { index: 0, ..position },
                store if store == position.store => self.requested,
                _ => Cursor {
                    index: hidden_up_to(self.requested.index, applied, log).min(position.index),
                    ..position
                },
            };
        }
        self.local
    }

    /// Returns the position up to which the subscriber has asked to skip. Anything else that the bound hides
    /// may have been meant for the subscriber, which must then get `Lagged`.
    pub(super) fn requested(self) -> Cursor {
        self.requested
    }
}

/// Returns the last index that a bound from another store hides. `bound` is its index in that store.
fn hidden_up_to(bound: u64, applied: u64, log: &Log) -> u64 {
    // Only a restore takes a Raft log to `SKIPPED_VERSIONS`, which is 2^32.
    let is_restored = applied >= SKIPPED_VERSIONS;
    if is_restored {
        // No message is retained for 2^32 entries, so one that is further back was restored, and is hidden.
        // So is all up to `bound`, because this instance may have missed a later restore.
        return bound.max(applied - SKIPPED_VERSIONS);
    }
    // This store started empty. If that was after the bound's store was lost, nothing is to be hidden. If
    // instead this instance has missed a restore, everything is. The index of a restored store is a time
    // between the two cases, and any other index is a time before all messages.
    log.last_before(Duration::from_micros(bound))
}
