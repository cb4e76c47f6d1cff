//! Finds out whether a call, closure or hook may have changed the state *directly*, without an event.
//!
//! No state of another lineage can contain such a change. So every such turn counts as one, unless equal
//! checksums before and after it prove that it has only read the state. The result is a marker in the event
//! set, which must be added before the change can reach the disk.

use super::Dispatch;
use std::sync::atomic::Ordering::Relaxed;

#[derive(Debug, Default)]
pub(super) struct DirectChanges {
    /// The checksum of the last encoded state, or `None` if events or a snapshot have been applied since.
    checksum: Option<u32>,
    /// Whether a call, closure or hook has run since the last encoding.
    pub(super) has_unchecked_turn: bool,
}

impl DirectChanges {
    pub(super) fn forget_checksum(&mut self) {
        self.checksum = None;
    }
}

impl Dispatch {
    /// Checks the turns since the last encoding. `checksum` is that of the current state, if it is known.
    pub(super) fn check_direct_changes(&mut self, checksum: Option<u32>) {
        let before = std::mem::replace(&mut self.direct_changes.checksum, checksum);
        let may_have_changed = match before.zip(checksum) {
            Some((before, after)) => before != after,
            None => !self.core.event_sourced.load(Relaxed),
        };
        if self.direct_changes.has_unchecked_turn && may_have_changed {
            self.note_change_without_event();
        }
        self.direct_changes.has_unchecked_turn = false;
    }

    pub(super) fn note_change_without_event(&mut self) {
        // A state that can be merged never gives up its lineage.
        if !self.hooks.merge {
            self.event_set.note_change_without_event();
        }
    }
}
