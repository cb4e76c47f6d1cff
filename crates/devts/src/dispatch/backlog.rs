//! The queue of items that dispatch has taken from the mailbox but not handled yet.
//!
//! Items are normally handled in arrival order. But a node that falls behind can have hundreds of thousands
//! of peer events queued, and must stay responsive. Items are therefore sorted into three lanes, and time
//! slices rotate between the oldest items, the node's own messages, and calls from peers.

use crate::queues::mailbox::Item;
use devts_proto::NodeId;
use devts_proto::sorted::SortedMap;
use std::collections::VecDeque;
use std::time::Duration;

/// The length of a time slice. Items that wait less than this are never reordered.
const SLICE: Duration = Duration::from_millis(10);

/// A FIFO lane. Items in the same lane are never reordered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Lane {
    /// Events of peers, and items that must not overtake them.
    #[default]
    Events = 0,
    /// Closures, and messages from this node to itself.
    Own = 1,
    /// Calls of peers, and everything else.
    Calls = 2,
}

impl Lane {
    const ALL: [Lane; 3] = [Lane::Events, Lane::Own, Lane::Calls];
}

/// The queue of pending items. See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// One queue per [`Lane`]. Each item is stored with its arrival number.
    lanes: [VecDeque<(u64, Item)>; 3],
    /// The arrival number of the newest item.
    last: u64,
    /// The total size of the queued events and calls.
    bytes: usize,
    /// For each node, how many items about that node (other than events) are queued in [`Lane::Events`].
    /// While the count is non-zero, later items about the node also go to that lane, so that they stay in
    /// order.
    behind_events: SortedMap<NodeId, usize>,
    /// The lane of the item that was taken last.
    taken: Lane,
    /// The lane that has the current time slice. `None` means arrival order.
    preferred: Option<Lane>,
    /// The time at which the current time slice ends.
    until: Duration,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.lanes.iter().all(VecDeque::is_empty)
    }

    /// Iterates over all items, lane by lane.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Item> {
        self.lanes.iter().flatten().map(|(_, item)| item)
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Moves newly arrived items from `items` to the back of the backlog.
    pub(super) fn append(&mut self, items: &mut VecDeque<Item>, now: Duration) {
        if self.is_empty() {
            (self.preferred, self.until) = (None, now + SLICE);
        }
        items.drain(..).for_each(|item| self.push(item));
    }

    fn push(&mut self, item: Item) {
        self.last += 1;
        let number = self.last;
        let lane = self.lane(&item);
        self.add_to(lane, &item).push_back((number, item));
    }

    /// Updates the counters for an item that is about to enter `lane`, and returns that lane's queue.
    fn add_to(&mut self, lane: Lane, item: &Item) -> &mut VecDeque<(u64, Item)> {
        if lane == Lane::Events
            && let Some(node) = related_node(item)
        {
            *self.behind_events.entry(node).or_default() += 1;
        }
        self.bytes += item.bytes();
        &mut self.lanes[lane as usize]
    }

    fn lane(&self, item: &Item) -> Lane {
        match item {
            Item::Exchanged | Item::Awaited(_) | Item::CaughtUp { .. } | Item::Stop => Lane::Events,
            item if item.concerns_events() || item.is_end() => Lane::Events,
            item if item.is_own() => Lane::Own,
            item if related_node(item).is_some_and(|node| self.behind_events.contains_key(&node)) => {
                Lane::Events
            }
            _ => Lane::Calls,
        }
    }

    /// Requeues the unhandled part of the last popped item, or a new item that results from handling it. The
    /// item goes to the front of the lane that was popped last, because in another lane later items could
    /// overtake it.
    pub(super) fn push_front(&mut self, item: Item) {
        self.add_to(self.taken, &item).push_front((0, item));
    }

    /// Moves previously popped items from `items` back to the front of the backlog.
    pub(super) fn put_back(&mut self, items: &mut VecDeque<Item>) {
        // The lane of an item depends on the items before it, so all lanes are rebuilt.
        let mut later: Vec<(u64, Item)> = self.lanes.iter_mut().flat_map(std::mem::take).collect();
        later.sort_by_key(|(number, _)| *number);
        (self.bytes, self.behind_events) = (0, SortedMap::new());
        items.extend(later.into_iter().map(|(_, item)| item));
        items.drain(..).for_each(|item| self.push(item));
    }

    /// Takes the next item.
    pub(super) fn pop(&mut self, now: Duration) -> Option<Item> {
        let mut waiting = Lane::ALL.into_iter().filter(|lane| self.first(*lane).is_some());
        let lane = match (waiting.next()?, waiting.next()) {
            (only, None) => only,
            _ => self.scheduled_lane(now),
        };
        self.taken = lane;
        let (_, item) = self.lanes[lane as usize].pop_front()?;
        self.bytes -= item.bytes();
        if lane == Lane::Events
            && let Some(node) = related_node(&item)
            && let Some(count) = self.behind_events.get_mut(&node)
        {
            *count -= 1;
            if *count == 0 {
                self.behind_events.remove(&node);
            }
        }
        Some(item)
    }

    /// Takes the next of the node's own items if it is a closure, or the event types that a closure has
    /// added.
    pub(super) fn pop_closure(&mut self) -> Option<Item> {
        let lane = &mut self.lanes[Lane::Own as usize];
        lane.front().filter(|(_, item)| matches!(item, Item::Job(_) | Item::OwnTypes(_)))?;
        lane.pop_front().map(|(_, item)| item)
    }

    fn first(&self, lane: Lane) -> Option<u64> {
        self.lanes[lane as usize].front().map(|(number, _)| *number)
    }

    /// Returns the lane to pop from. Starts the next time slice if the current one has expired or its lane is
    /// empty.
    fn scheduled_lane(&mut self, now: Duration) -> Lane {
        let oldest = Lane::ALL.into_iter().filter(|lane| self.first(*lane).is_some());
        let oldest = oldest.min_by_key(|lane| self.first(*lane)).expect("at least two lanes are non-empty");
        loop {
            let lane = self.preferred.unwrap_or(oldest);
            if now < self.until && self.first(lane).is_some() {
                return lane;
            }
            self.preferred = match self.preferred {
                None => Some(Lane::Own),
                Some(Lane::Own) => Some(Lane::Calls),
                Some(_) => None,
            };
            self.until = now + SLICE;
        }
    }
}

/// Returns the node that an item relates to. Returns `None` for events and gaps.
fn related_node(item: &Item) -> Option<NodeId> {
    let is_events = matches!(item, Item::Events { .. } | Item::Gap { .. } | Item::Skipped { .. });
    item.life().map(|life| life.node).filter(|_| !is_events)
}

#[cfg(test)]
mod tests {
    use super::{Backlog, Item, SLICE};
    use crate::queues::mailbox::Item::{Forgotten, Job, OwnTypes, Stop, Types};
    use devts_proto::{Life, NodeId};
    use std::collections::VecDeque;
    use std::time::Duration;

    fn life(number: u64) -> Life {
        Life { node: NodeId::new(number).unwrap(), boot: 1 }
    }

    fn events(number: u64) -> Item {
        Item::Events { origin: life(1), first: number, count: 1, events: vec![0; 9].into(), via: None }
    }

    fn types(number: u64) -> Item {
        Types { origin: life(number), first: 0, entries: Vec::new() }
    }

    fn backlog(items: impl IntoIterator<Item = Item>) -> Backlog {
        let mut backlog = Backlog::default();
        backlog.append(&mut items.into_iter().collect(), Duration::ZERO);
        backlog
    }

    fn job() -> Item {
        Job(Box::new(()))
    }

    /// Drains the backlog, advancing the clock by `step` before each item.
    fn order(backlog: &mut Backlog, step: Duration) -> Vec<String> {
        let mut now = Duration::ZERO;
        let next = || {
            now += step;
            backlog.pop(now)
        };
        std::iter::from_fn(next)
            .map(|item| match item {
                Item::Events { first, .. } => first.to_string(),
                Job(_) => "job".into(),
                OwnTypes(_) => "own".into(),
                Types { origin, .. } => format!("types {}", origin.node.get()),
                Forgotten { origin } => format!("end {}", origin.node.get()),
                _ => "stop".into(),
            })
            .collect()
    }

    #[test]
    fn a_short_backlog_keeps_its_order() {
        let mut backlog = backlog([events(1), job(), events(2), types(3), OwnTypes(Vec::new()), Stop]);
        assert_eq!(backlog.bytes(), 18);
        let step = SLICE / 10;
        assert_eq!(order(&mut backlog, step), ["1", "job", "2", "types 3", "own", "stop"]);
        assert_eq!((backlog.bytes(), backlog.is_empty()), (0, true));
    }

    #[test]
    fn closures_and_calls_overtake_a_long_event_backlog() {
        let items = (1..=5).map(events).chain([types(3), job(), types(4), job(), Stop]);
        let order = order(&mut backlog(items), SLICE);
        assert_eq!(order, ["job", "types 3", "1", "job", "types 4", "2", "3", "4", "5", "stop"]);
    }

    #[test]
    fn items_of_a_node_do_not_overtake_its_removal() {
        let end = Forgotten { origin: life(3) };
        let order = order(&mut backlog([events(1), events(2), end, types(3), types(4), types(3)]), SLICE);
        assert_eq!(order, ["types 4", "1", "2", "end 3", "types 3", "types 3"]);
    }

    #[test]
    fn requeued_remainder_is_not_overtaken() {
        let mut backlog = backlog([types(3), types(3), Forgotten { origin: life(3) }]);
        assert!(backlog.pop(Duration::ZERO).is_some());
        backlog.push_front(types(4));
        assert_eq!(order(&mut backlog, SLICE), ["types 4", "types 3", "end 3"]);
    }

    #[test]
    fn put_back_items_are_popped_first() {
        let mut backlog = backlog([events(3), job(), types(4)]);
        let mut taken = VecDeque::from([events(1), Forgotten { origin: life(4) }]);
        backlog.put_back(&mut taken);
        backlog.push_front(events(0));
        assert_eq!(backlog.bytes(), 27);
        assert_eq!(order(&mut backlog, Duration::ZERO), ["0", "1", "end 4", "3", "job", "types 4"]);
    }
}
