//! Tracks the positions of the origins whose events this node skips: those that it ignores, and those of
//! another kind whose unhandled events it has dropped.
//!
//! An ignored origin stays in the event set, because other nodes compare their own sets with this node's
//! snapshots. Its position reaches the disk only with a stored state, so it is stale after a crash. That is
//! harmless as long as the next process knows that it ignores the origin, and the journal therefore keeps the
//! origin's type table, which names its kind. The tables of 0.1.0 do not, so a stale position in
//! one of its departed processes can cause a snapshot transfer or a gap.

use super::AppliedEvents;
use crate::node_core::Core;
use crate::queues::skipped::Skip;
use devts_proto::Life;

impl AppliedEvents {
    pub(in crate::dispatch) fn take_skip(&mut self, core: &Core, origin: Life, Skip { last, lagged }: Skip) {
        core.subscribers.skip(lagged);
        self.skip_events(core, origin, last);
    }

    /// Advances past events that no handler needs.
    pub(in crate::dispatch) fn skip_events(&mut self, core: &Core, origin: Life, last: u64) {
        let known = self.set.advance(origin, last);
        if known >= last {
            return;
        }
        core.monitor.skipped(origin, last);
        if core.origins.is_ignored(origin) {
            return self.set.gaps.forget(origin);
        }
        core.counted().unknown += last - known;
        self.unrecorded.insert(origin);
    }

    /// Requests a checkpoint if the events of `origin` that were just recorded follow a hole in the journal.
    /// Recovery would stop at that hole.
    #[inline]
    pub(super) fn close_hole_in_journal(&mut self, core: &Core, origin: Life) {
        if !self.unrecorded.is_empty() && self.unrecorded.remove(&origin) {
            core.log.iter().for_each(|log| log.request_checkpoint());
        }
    }

    /// Keeps the kind of `origin` in the journal if the origin is ignored. Drops its gaps, which a process
    /// that did not ignore it may have recorded.
    pub(in crate::dispatch) fn note_if_ignored(&mut self, core: &Core, origin: Life) {
        if core.origins.is_ignored(origin) {
            self.set.gaps.forget(origin);
            core.log.iter().for_each(|log| log.keep_types(origin));
        }
    }
}
