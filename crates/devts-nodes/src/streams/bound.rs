//! `Bound`: the position up to which a subscription hides messages, also if it is from another store.
//!
//! A restored store has a new id, keeps the indexes of the restored messages, and continues at the wall-clock
//! time in microseconds. A cursor from another store does not say which of the restored messages precede it:
//! it can be from an empty store that ran before the restore. So it hides all of them.

use super::cursor::Cursor;
use devts_store::internal::SKIPPED_VERSIONS;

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
    pub(super) fn resolve(&mut self, position: Cursor, applied: u64) -> Cursor {
        if self.local.store != position.store {
            self.local = match self.requested.store {
                0 => Cursor { index: 0, ..position },
                store if store == position.store => self.requested,
                _ => Cursor {
                    index: hidden_up_to(self.requested.index, applied).min(position.index),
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

/// Returns the last index that a bound from another store hides.
fn hidden_up_to(bound: u64, applied: u64) -> u64 {
    // No Raft log gets this far without a restore.
    if bound.max(applied) < SKIPPED_VERSIONS {
        // This store started empty, so it has only messages from after the loss of the bound's store.
        return 0;
    }
    // No message is retained for that many entries, so those further back are restored ones. A bound beyond
    // `applied` hides all that there is, because this instance may have missed a restore.
    bound.max(applied.saturating_sub(SKIPPED_VERSIONS))
}
