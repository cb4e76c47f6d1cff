//! Keeps the items for dispatch in order when a member departs and restarts.
//!
//! Dispatch must see the last events of the departed process first, then its `Left` or `Failed` notification,
//! and only then the events of that node's next process (*incarnation*).

use super::Driver;
use crate::queues::mailbox::Item;
use devts_proto::Life;
use std::collections::{BTreeMap, VecDeque};

/// The departed incarnations whose last events may still arrive, and the items that are queued behind those
/// events.
#[derive(Debug, Default)]
pub(super) struct EndedLives(BTreeMap<Life, HeldItems>);

#[derive(Debug, Default)]
struct HeldItems {
    items: VecDeque<Item>,
    /// Whether the queue holds anything but events, such as the departure notification. All later items must
    /// then queue up behind it.
    has_notification: bool,
}

impl EndedLives {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns how many of the incarnations may still deliver or hold back events that are not ignored.
    pub(super) fn count_awaited(&self, is_ignored: impl Fn(Life) -> bool) -> usize {
        let is_needed = |item: &Item| item.life().is_some_and(|life| !is_ignored(life));
        self.0.iter().filter(|(life, held)| !is_ignored(**life) || held.items.iter().any(is_needed)).count()
    }

    /// Returns the queue of the latest departed incarnation before `life`.
    fn before(&mut self, life: Life) -> Option<&mut HeldItems> {
        let first = Life { boot: 0, ..life };
        self.0.range_mut(first..life).next_back().map(|(_, held)| held)
    }

    /// Returns the queue in which `item` has to wait.
    fn queue_for(&mut self, item: &Item) -> Option<&mut HeldItems> {
        let held = self.before(item.life()?)?;
        (held.has_notification || item.concerns_events() || item.is_end()).then_some(held)
    }

    /// Returns the queue of a departed incarnation.
    ///
    /// A node that was paused can learn of it after it has queued the items of a later one. Those move here,
    /// because the items that follow them will queue here too, and would otherwise overtake them.
    fn add(&mut self, life: Life) -> &mut HeldItems {
        let mut moved = HeldItems::default();
        if !self.0.contains_key(&life)
            && let Some(earlier) = self.before(life)
        {
            let items = std::mem::take(&mut earlier.items).into_iter();
            let (later, others): (VecDeque<Item>, _) = items.partition(|item| item.life() > Some(life));
            earlier.items = others;
            later.into_iter().for_each(|item| moved.push(item));
        }
        self.0.entry(life).or_insert(moved)
    }
}

impl HeldItems {
    fn push(&mut self, item: Item) {
        self.has_notification |= !item.concerns_events();
        self.items.push_back(item);
    }
}

impl Driver {
    /// Passes an item to dispatch, unless the last events of an earlier process of the same node are still
    /// outstanding.
    ///
    /// In that case, events and departure notifications are queued until the outstanding events have arrived.
    /// Other items are queued only if a notification is already waiting, so that they do not overtake it.
    pub(super) fn pass(&mut self, mut item: Item) {
        if self.ended_lives.is_empty() {
            return self.items.push_back(item);
        }
        let Some(waiting) = self.ended_lives.queue_for(&item) else { return self.items.push_back(item) };
        // Return the item's flow control credit now. The outstanding events may have to arrive over the same
        // link, and would be blocked without that credit.
        if let Some((via, len)) = self.core.mailbox.prepay(&mut item, self.core.config.held()) {
            self.engine.consumed(via, len, 0);
        }
        waiting.push(item);
    }

    /// Holds back the events of the node's later processes until the last events of the departed process
    /// `life` have arrived.
    pub(super) fn await_last_events(&mut self, life: Life) {
        self.ended_lives.add(life);
    }

    /// Queues the departure notification of `life` behind its last events.
    pub(super) fn end_after_events(&mut self, life: Life, notification: Item) {
        self.ended_lives.add(life).push(notification);
    }

    /// Releases the items that were waiting for the last events of `life`.
    pub(super) fn last_events_arrived(&mut self, life: Life) {
        let waiting = self.ended_lives.0.remove(&life).unwrap_or_default();
        waiting.items.into_iter().for_each(|item| self.pass(item));
    }

    /// Releases all waiting items, because this node is stopping.
    pub(super) fn end_all(&mut self) {
        for waiting in std::mem::take(&mut self.ended_lives).0.into_values() {
            self.items.extend(waiting.items);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{EndedLives, Item, Life};
    use devts_proto::NodeId;

    fn life(boot: u64) -> Life {
        Life { node: NodeId::new(5).unwrap(), boot }
    }

    fn types(boot: u64, first: u16) -> Item {
        Item::Types { origin: life(boot), first, entries: Vec::new() }
    }

    #[test]
    fn items_stay_in_order_if_an_intermediate_process_becomes_known_later() {
        let mut ended = EndedLives::default();
        ended.add(life(1)).push(types(3, 0));
        ended.add(life(2));
        let queue = ended.queue_for(&types(3, 1)).expect("the item must wait behind the earlier one");
        assert!(matches!(queue.items.front(), Some(Item::Types { first: 0, .. })));
    }
}
