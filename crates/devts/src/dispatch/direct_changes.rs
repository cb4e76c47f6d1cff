//! Records whether a call, closure or hook may have changed the state *directly*, without an event.
//!
//! No state of another lineage can contain such a change. So every such turn counts as one, unless equal
//! checksums before and after it prove that it has only read the state. The result is a marker in the event
//! set, which must be added before the change can reach the disk or a peer.

use super::Dispatch;
use super::change_detector::Change;
use crate::event_set::Lineage;
use std::sync::atomic::Ordering::Relaxed;

impl Dispatch {
    /// Returns whether a direct change would add the marker.
    fn is_marker_undecided(&self) -> bool {
        !self.hooks.merge
            && !self.event_set.may_have_changes_without_events()
            && self.event_set.lineages()[0] != Lineage::UNMARKED
    }

    /// Encodes a small state, whatever the time budget, if the next turn could not be checked otherwise.
    pub(super) fn take_baseline(&mut self) {
        if self.is_marker_undecided() && !self.direct_changes.has_baseline() && self.is_comparable() {
            self.take_state(false);
        }
    }

    /// Brings the marker up to date. It encodes the state only if that could prove the marker needless.
    pub(super) fn detect_direct_changes(&mut self) {
        if !self.direct_changes.has_unchecked_turn() {
            return;
        }
        if self.is_marker_undecided() && self.direct_changes.has_baseline() {
            self.take_state(false);
        }
        if self.direct_changes.has_unchecked_turn() {
            self.assume_direct_changes();
        }
    }

    /// Counts the turns that have not been checked as changes.
    pub(super) fn assume_direct_changes(&mut self) {
        let change = self.direct_changes.assume_the_worst();
        self.record_direct_change(change);
    }

    pub(super) fn record_direct_change(&mut self, change: Change) {
        if change == Change::Certain || (change == Change::Possible && !self.core.event_sourced.load(Relaxed))
        {
            self.note_change_without_event();
        }
    }

    pub(super) fn note_change_without_event(&mut self) {
        // A state that can be merged never gives up its lineage.
        if !self.hooks.merge {
            self.event_set.note_change_without_event();
        }
    }
}
