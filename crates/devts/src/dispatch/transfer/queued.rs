//! Prevents the loss of queued events that are missing from a donor's snapshot.
//!
//! Restoring or merging a snapshot advances this node to the donor's version vector, and queued events that
//! the vector covers are then skipped. That is correct for events that the snapshot contains. But events that
//! fall into the snapshot's gaps would be lost, although this node has received them.

use crate::dispatch::Dispatch;
use crate::event_set::{EventSet, Gap, Gaps};
use crate::queues::mailbox::Item;
use devts_proto::NodeId;

impl Dispatch {
    /// Returns the queued events that the state does not contain yet.
    fn queued_events(&self) -> Gaps {
        let mut queued = Gaps::default();
        let add = |item: &Item| {
            let (origin, first, last) = match (item, self.life) {
                (Item::Events { origin, first, count, .. }, _) => {
                    (*origin, *first, first + u64::from(*count) - 1)
                }
                (Item::OwnEvents { first, last, .. }, Some(life)) => (life, *first, *last),
                _ => return,
            };
            queued.extend(Gap::between(origin, self.event_set.last(origin).max(first - 1), last));
        };
        self.scheduler.each_waiting(&self.core.mailbox, add);
        queued
    }

    /// Makes sure that queued events are still handled if they fall into a gap of `snapshot`.
    ///
    /// If the gap is at the end of an origin's events, the snapshot's version vector is lowered so that it no
    /// longer covers the queued events. That is not possible if the snapshot has later events of the same
    /// origin. In that case the queued events are returned: to preserve their order, they have to be handled
    /// before the snapshot is applied.
    pub(super) fn spare_queued_events(&self, snapshot: &mut EventSet) -> Option<Gap> {
        snapshot.gaps.iter().next()?;
        let queued = self.queued_events();
        queued.iter().for_each(|events| snapshot.trim_trailing_gap(events));
        queued.iter().find(|events| snapshot.gaps.overlaps(*events))
    }

    /// Declines the snapshot of `donor` for now. It is requested again and merged once the `queued` events
    /// have been handled.
    pub(super) async fn defer_state(&mut self, donor: NodeId, queued: Gap) {
        let blocking =
            self.transfer.search.as_ref().filter(|search| !search.is_reported && !search.has_restored());
        let is_next_of_origin = queued.first == self.event_set.last(queued.origin) + 1;
        match blocking.and_then(|search| search.gap()) {
            Some(gap)
                if is_next_of_origin && ![gap.origin.node, self.core.node].contains(&queued.origin.node) =>
            {
                self.requeue_gap_behind(gap, queued.origin.node);
            }
            _ => {
                // Either handlers are already running, or the events are queued behind a gap that has to be
                // reported first. In both cases, `try_fill_gaps` requests this donor's snapshot again in the
                // background.
                self.transfer.candidates.request_again(donor);
                self.advance().await;
            }
        }
    }

    /// Cancels the snapshot requests for a gap without reporting the gap, and requeues the gap behind the
    /// held items of `emitter`. Events of different emitters are not ordered, so the events of `emitter` may
    /// overtake it.
    fn requeue_gap_behind(&mut self, Gap { origin, first, last }: Gap, emitter: NodeId) {
        self.scheduler.hold_behind(emitter, Item::Gap { origin, first, last, may_search: true });
        self.abandon_transfer();
    }
}
