//! Tracks the positions of the origins that this node ignores.
//!
//! An ignored origin stays in the event set, because other nodes compare their own sets with this node's
//! snapshots. Its position reaches the disk only with a stored state, so it is stale after a crash. That is
//! harmless as long as the next process knows that it ignores the origin, and the journal therefore keeps the
//! origin's type table, which names its kind.

use super::Dispatch;
use crate::event_set::EventSet;
use crate::members::origins::Route;
use devts_proto::Life;

impl Dispatch {
    /// Advances past events that the driver has skipped.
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
        // Later events of this origin are recorded again, and recovery would stop at the hole before them.
        self.core.log.iter().for_each(|log| log.request_checkpoint());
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
