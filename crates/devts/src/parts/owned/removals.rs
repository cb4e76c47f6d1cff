//! Removes many entries of a peer over several turns, so that the node stays responsive meanwhile.

use super::index::EntryId;
use super::{CHANGES_PER_TURN, Entries};
use devts_proto::Life;

/// The entries that are still to be removed. There are no more than there are entries.
#[derive(Debug, Default)]
pub(super) struct Removals {
    /// In reverse order of removal. Invariant: unless it is empty, a turn has been requested for it.
    pending: Vec<EntryId>,
}

impl Removals {
    /// Keeps the remaining entries of a peer that has returned. A repair removes those that are stale.
    pub(super) fn cancel(&mut self, owner: Life) {
        self.pending.retain(|id| id.owner != owner);
    }
}

impl Entries {
    pub(super) fn remove_all(&mut self, owner: Life, numbers: &[u64]) {
        let id = |number: &u64| EntryId { owner, number: *number };
        let (now, later) = numbers.split_at(numbers.len().min(CHANGES_PER_TURN));
        now.iter().for_each(|number| _ = self.index.remove(id(number)));
        if self.removals.pending.is_empty() && !later.is_empty() {
            self.in_later_turn(Entries::remove_pending);
        }
        self.removals.pending.extend(later.iter().rev().map(id));
    }

    fn remove_pending(&mut self) {
        let pending = &mut self.removals.pending;
        let next = pending.split_off(pending.len().saturating_sub(CHANGES_PER_TURN));
        if pending.is_empty() {
            pending.shrink_to_fit();
        } else {
            self.in_later_turn(Entries::remove_pending);
        }
        next.into_iter().rev().for_each(|id| _ = self.index.remove(id));
        self.index.notify();
    }
}
