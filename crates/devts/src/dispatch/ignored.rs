//! Tracks the positions of the origins whose events this node skips: those that it ignores, and those of
//! another kind whose unhandled events it has dropped.
//!
//! An ignored origin stays in the event set, because other nodes compare their own sets with this node's
//! snapshots. Its position reaches the disk only with a stored state, so it is stale after a crash. That is
//! harmless as long as the next process knows that it ignores the origin, and the journal therefore keeps the
//! origin's type table, which names its kind. The tables of 0.1.0 do not, so a stale position in
//! one of its departed processes can cause a snapshot transfer or a gap.

use super::Dispatch;
use crate::event_set::EventSet;
use crate::members::origins::Route;
use crate::queues::skipped::Skip;
use devts_proto::Life;

impl Dispatch {
    pub(super) fn take_skip(&mut self, origin: Life, Skip { last, lagged }: Skip) {
        self.core.subscribers.skip(lagged);
        self.skip_events(origin, last);
    }

    /// Advances past events that no handler needs.
    pub(super) fn skip_events(&mut self, origin: Life, last: u64) {
        let known = self.event_set.advance(origin, last);
        if known >= last {
            return;
        }
        self.core.monitor.skipped(origin, last);
        if self.core.origins.is_ignored(origin) {
            return self.event_set.gaps.forget(origin);
        }
        self.core.counted().unknown += last - known;
        self.unrecorded.insert(origin);
    }

    /// Requests a checkpoint if the events of `origin` that were just recorded follow a hole in the journal.
    /// Recovery would stop at that hole.
    #[inline]
    pub(super) fn close_hole_in_journal(&mut self, origin: Life) {
        if !self.unrecorded.is_empty() && self.unrecorded.remove(&origin) {
            self.core.log.iter().for_each(|log| log.request_checkpoint());
        }
    }

    /// Returns whether subscribers get `Lagged` for the events of `origin` that they miss.
    pub(super) fn reaches_subscribers(&self, origin: Life) -> bool {
        Some(origin) != self.life && self.core.origins.route(origin) != Some(Route::Nowhere)
    }

    /// Keeps the kind of `origin` in the journal if the origin is ignored. Drops its gaps, which a process
    /// that did not ignore it may have recorded.
    pub(super) fn note_if_ignored(&mut self, origin: Life) {
        if self.core.origins.is_ignored(origin) {
            self.event_set.gaps.forget(origin);
            self.core.log.iter().for_each(|log| log.keep_types(origin));
        }
    }

    /// Returns the events of a set on which this node's state depends.
    pub(super) fn without_ignored(&self, mut events: EventSet) -> EventSet {
        for origin in self.core.origins.ignored() {
            events.listed.remove(&origin);
            events.gaps.forget(origin);
        }
        events
    }
}
