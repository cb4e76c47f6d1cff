//! Holds items back while the state of the node is missing or incomplete.

use super::Dispatch;
use crate::queues::mailbox::Item;

impl Dispatch {
    /// Returns whether an item may run now.
    ///
    /// Handlers, hooks and closures are held back while the node's state is missing or incomplete. The
    /// exception is the stored or missed events that the node fetches during a join, because those events
    /// are what completes the state.
    pub(super) fn may_run(&mut self, item: &Item) -> bool {
        // If two nodes merge each other's state, each donor must first handle the events that it has emitted
        // to itself, so holding those events back would deadlock. Handling them is safe, because a merge
        // never overwrites a change.
        if item.is_own() && self.transfer.is_merging() {
            return self.joined;
        }
        // Restoring a snapshot would overwrite any change that a handler makes now.
        let awaits_snapshot = self.transfer.awaits_snapshot() || !self.has_events_before_join();
        !awaits_snapshot && (self.joined || self.completes_state(item))
    }

    pub(super) async fn hold(&mut self, mut item: Item) {
        let is_peer_event = matches!(item, Item::Peer(_));
        let concerns_events = item.concerns_events();
        // Return the credit early, so that emitters are not blocked while we wait for a snapshot.
        if let Some((via, len)) = self.core.mailbox.prepay(&mut item, self.core.config.held()) {
            self.scheduler.consumed(&self.core, via, len, 0);
        }
        // Membership changes before the join are dropped, because the first view already reflects them.
        // So are those during a wait for data, which can last for days.
        if (self.life.is_some() && !self.core.founding.is_waiting()) || !is_peer_event {
            self.scheduler.hold(item);
        }
        if is_peer_event {
            self.offer_state_if_needed();
            self.review_wait().await;
            self.advance().await; // the donors may have changed
        } else if concerns_events {
            self.end_catch_up().await; // no later event of its origin may overtake this item
        }
    }
}

/// Returns whether an item has to wait until the node's state is complete. This applies to every item that
/// runs a handler, a hook or a closure.
pub(super) fn waits_for_state(item: &Item) -> bool {
    match item {
        Item::Types { .. } // must not overtake a `Forgotten` for the same origin
        | Item::Events { .. }
        | Item::OwnEvents { .. }
        | Item::Gap { .. }
        | Item::Skipped { .. }
        | Item::Forgotten { .. }
        | Item::Calls { .. }
        | Item::Open { .. }
        | Item::OwnCall { .. } | Item::OwnOpen { .. }
        | Item::Peer(_)
        | Item::Rejected(_)
        | Item::Awaited(_)
        | Item::CaughtUp { .. } // must not overtake the events before it
        | Item::Store
        | Item::Backup
        | Item::CheckUnread
        | Item::CheckLineages
        | Item::Job(_) => true,
        Item::Joined { .. }
        | Item::OwnTypes(_)
        | Item::StateSchema { .. }
        | Item::Rank { .. }
        | Item::Generation { .. }
        | Item::Lineages { .. }
        | Item::UnreadRank { .. }
        | Item::SnapshotRequested { .. }
        | Item::SnapshotEncoded(_)
        | Item::SnapshotReceived { .. }
        | Item::SnapshotProgress { .. }
        | Item::SnapshotTimeout { .. }
        | Item::SnapshotRefused { .. }
        | Item::RetryDonors
        | Item::Exchanged
        | Item::ReviewWait
        | Item::CheckStateRequests
        | Item::Stopping
        | Item::Stop => false,
    }
}
