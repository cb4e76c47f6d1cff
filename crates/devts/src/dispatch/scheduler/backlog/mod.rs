//! The queue of items that dispatch has taken from the mailbox but not handled yet.
//!
//! Items are normally handled in arrival order. Once the backlog has lasted for [`IN_ORDER`], it is split
//! into [`lanes`] that take turns, so that a sender with a long queue delays only itself. It stays split
//! until it is empty.

mod lanes;
mod queue;

use crate::queues::interests::Interests;
use crate::queues::mailbox::Item;
use devts_proto::RequestId;
use lanes::Lanes;
use std::collections::VecDeque;
use std::time::Duration;

/// Items that wait less than this are never reordered.
const IN_ORDER: Duration = Duration::from_millis(10);

/// The queue of pending items. See the module documentation.
#[derive(Debug, Default)]
pub(super) struct ItemBacklog {
    /// All items in arrival order. It is empty while there are `lanes`.
    in_order: VecDeque<Item>,
    lanes: Option<Lanes>,
    splits_at: Duration,
    /// The total size of the queued events and calls.
    bytes: usize,
}

impl ItemBacklog {
    pub(super) fn is_empty(&self) -> bool {
        self.lanes.as_ref().map_or(self.in_order.is_empty(), Lanes::is_empty)
    }

    /// Returns whether new events would get a turn before the backlog is empty.
    pub(super) fn wants_events(&self) -> bool {
        self.lanes.as_ref().is_some_and(|lanes| !lanes.has_events())
    }

    /// Iterates over all items. The events of each origin are in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Item> {
        self.in_order.iter().chain(self.lanes.iter().flat_map(Lanes::iter))
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Moves newly arrived items from `items` to the back of the backlog.
    pub(super) fn append(&mut self, items: &mut VecDeque<Item>, now: Duration) {
        if self.is_empty() {
            self.lanes = None;
            self.splits_at = now + IN_ORDER;
        }
        self.bytes += items.iter().map(Item::bytes).sum::<usize>();
        match &mut self.lanes {
            Some(lanes) => items.drain(..).for_each(|item| lanes.push(item)),
            None if self.in_order.is_empty() => std::mem::swap(&mut self.in_order, items),
            None => self.in_order.append(items),
        }
    }

    /// Requeues the unhandled part of the last popped item, or a new item that results from handling it. It
    /// takes the place of that item.
    pub(super) fn push_front(&mut self, item: Item) {
        self.bytes += item.bytes();
        match &mut self.lanes {
            Some(lanes) => lanes.push_front(item),
            None => self.in_order.push_front(item),
        }
    }

    /// Moves previously popped items from `items` back to the front of the backlog.
    pub(super) fn put_back(&mut self, items: &mut VecDeque<Item>) {
        // The place of an item in the lanes depends on the items before it, so they are built again.
        self.in_order.extend(self.lanes.take().into_iter().flat_map(Lanes::into_items));
        while let Some(item) = items.pop_back() {
            self.push_front(item);
        }
    }

    /// Takes the next item.
    #[inline]
    pub(super) fn pop(&mut self, now: Duration, interests: &Interests) -> Option<Item> {
        let item = match self.lanes {
            None if now < self.splits_at => self.in_order.pop_front(),
            _ => self.split().pop(now, interests),
        }?;
        self.bytes -= item.bytes();
        Some(item)
    }

    /// Takes the next of the node's own items if it is a closure, or the event types that a closure has
    /// added.
    pub(super) fn pop_closure(&mut self) -> Option<Item> {
        self.split().pop_closure()
    }

    /// Returns the newest request that has become urgent among those of the last popped item's sender. That
    /// sender's earlier stragglers are in its way.
    pub(super) fn urgent_request(&self) -> Option<RequestId> {
        self.lanes.as_ref()?.urgent_request()
    }

    #[inline(never)]
    fn split(&mut self) -> &mut Lanes {
        let lanes = self.lanes.get_or_insert_default();
        self.in_order.drain(..).for_each(|item| lanes.push(item));
        lanes
    }
}

#[cfg(test)]
mod tests;
