//! Shares the handler time equally among the senders of a backlog, by start-time fair queuing.
//!
//! Each [`Lane`] is a FIFO queue. The next turn goes to the lane that has used the least handler time, among
//! those whose first item need not wait for an item of another lane:
//!
//! * A peer's call or event stays behind all earlier notices, because it may need them to be decoded.
//! * A peer's call stays behind the earlier events of that peer. So that a flood of events fails no request,
//!   the call overtakes them if the peer has an [urgent](super::queue) request. Its later calls then do not
//!   wait for events either, until the overtaken ones have been handled.
//! * A peer's event stays behind the earlier events of this node, and behind a departure of its own node.
//! * A departure stays behind all earlier events, and [`Item::Stop`] behind everything.
//!
//! An item waits only for older ones, so the oldest item can always run.

use super::queue::{Arrival, Place, Predecessors, Queue};
use crate::dispatch::scheduler::SLOW_TURN;
use crate::queues::interests::Interests;
use crate::queues::mailbox::Item;
use devts_proto::sorted::SortedMap;
use devts_proto::{Instant, Life, NodeId, RequestId};
use std::time::Duration;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    /// What belongs to no other lane, such as event types, new members and snapshots.
    #[default]
    Notices,
    /// The events of all peers, and the items that must not overtake them.
    Events,
    /// Closures, and messages from this node to itself.
    Own,
    /// The calls of one peer. Its departure waits here too, where it holds up no other peer, and so do the
    /// notices about it that follow the departure.
    Peer(NodeId),
}

/// The item that was popped last.
#[derive(Debug, Default)]
struct Taken {
    lane: Lane,
    place: Place,
    /// When its turn started. `None` once its lane has paid for the turn.
    at: Option<Duration>,
    urgent_request: Option<RequestId>,
}

/// The newest items of one peer that its later items stay behind.
#[derive(Clone, Copy, Debug, Default)]
struct PeerMarks {
    events: Arrival,
    /// A departure, or a notice that has followed it.
    departure: Arrival,
    /// The newest events that a call has overtaken.
    overtaken: Arrival,
}

/// A split backlog. See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Lanes {
    /// The lanes that have items, or have used more than `progress`.
    queues: SortedMap<Lane, Queue>,
    /// The handler time that each lane was entitled to so far. A lane that was idle or had to wait continues
    /// from here, so it saves up no credit.
    progress: Duration,
    len: usize,
    last_arrival: Arrival,
    peers: SortedMap<NodeId, PeerMarks>,
    newest_own_events: Arrival,
    taken: Taken,
}

impl Lanes {
    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn has_events(&self) -> bool {
        self.first_of(Lane::Events).is_some()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Item> {
        self.queues.values().flat_map(|queue| &queue.items).map(|(_, item)| item)
    }

    /// Returns all items in arrival order.
    pub(super) fn into_items(self) -> impl Iterator<Item = Item> {
        let mut items: Vec<_> = self.queues.into_values().flat_map(|queue| queue.items).collect();
        items.sort_by_key(|(place, _)| place.arrival);
        items.into_iter().map(|(_, item)| item)
    }

    pub(super) fn urgent_request(&self) -> Option<RequestId> {
        self.taken.urgent_request
    }

    // ---- Queueing ----

    pub(super) fn push(&mut self, item: Item) {
        self.last_arrival += 1;
        let lane = self.lane_of(&item);
        let marks = item.life().map(|life| self.marks(life.node)).unwrap_or_default();
        let behind = match lane {
            Lane::Peer(_) => Predecessors { events: marks.events, departure: 0 },
            Lane::Events => Predecessors { events: self.newest_own_events, departure: marks.departure },
            Lane::Notices | Lane::Own => Predecessors::default(),
        };
        self.note_newest(lane, &item);
        let place = Place { arrival: self.last_arrival, behind };
        self.len += 1;
        self.queues.entry(lane).or_default().push(place, item);
    }

    pub(super) fn push_front(&mut self, item: Item) {
        let Taken { lane, place, .. } = self.taken;
        self.len += 1;
        self.queues.entry(lane).or_default().items.push_front((place, item));
    }

    fn lane_of(&self, item: &Item) -> Lane {
        match (item, item.life()) {
            (Item::Exchanged | Item::Awaited(_) | Item::CaughtUp { .. } | Item::Stop, _) => Lane::Events,
            (Item::Events { .. } | Item::Gap { .. } | Item::Skipped { .. }, _) => Lane::Events,
            (_, Some(Life { node, .. }))
                if is_call(item) || is_departure(item) || self.has_departure_of(node) =>
            {
                Lane::Peer(node)
            }
            _ if item.is_own() => Lane::Own,
            _ => Lane::Notices,
        }
    }

    fn has_departure_of(&self, node: NodeId) -> bool {
        self.has_any_up_to(Lane::Peer(node), self.marks(node).departure)
    }

    fn marks(&self, peer: NodeId) -> PeerMarks {
        self.peers.get(&peer).copied().unwrap_or_default()
    }

    fn note_newest(&mut self, lane: Lane, item: &Item) {
        let arrival = self.last_arrival;
        match (lane, item.life()) {
            (Lane::Own, _) if matches!(item, Item::OwnEvents { .. }) => self.newest_own_events = arrival,
            (Lane::Events, Some(life)) => self.peers.entry(life.node).or_default().events = arrival,
            (Lane::Peer(node), _) if !is_call(item) => {
                self.peers.entry(node).or_default().departure = arrival
            }
            _ => {}
        }
    }

    // ---- Taking turns ----

    pub(super) fn pop(&mut self, now: Duration, interests: &Interests) -> Option<Item> {
        self.charge_last_turn(now);
        for queue in self.queues.values_mut() {
            queue.find_urgent_request(Instant::from_origin(now), interests);
        }
        let lane = self.next_lane()?;
        let queue = self.queues.get_mut(&lane)?;
        let urgent_request = queue.urgent_request();
        let (place, item) = queue.items.pop_front()?;
        self.len -= 1;
        self.progress = self.progress.max(queue.used);
        queue.used = self.progress;
        self.taken = Taken { lane, place, at: Some(now), urgent_request };
        self.update_marks(lane, place, &item);
        Some(item)
    }

    fn update_marks(&mut self, lane: Lane, place: Place, popped: &Item) {
        let Lane::Peer(peer) = lane else { return };
        let marks = self.marks(peer);
        if marks.events.max(marks.departure) <= place.arrival && is_departure(popped) {
            self.peers.remove(&peer);
        } else if self.has_any_up_to(Lane::Events, place.behind.events) && !self.has_overtaken_events(peer) {
            self.peers.entry(peer).or_default().overtaken = place.behind.events;
        }
    }

    fn has_overtaken_events(&self, peer: NodeId) -> bool {
        self.has_any_up_to(Lane::Events, self.marks(peer).overtaken)
    }

    pub(super) fn pop_closure(&mut self) -> Option<Item> {
        let items = &mut self.queues.get_mut(&Lane::Own)?.items;
        items.front().filter(|(_, item)| matches!(item, Item::Job(_) | Item::OwnTypes(_)))?;
        self.len -= 1;
        items.pop_front().map(|(_, item)| item)
    }

    /// A turn costs at most [`SLOW_TURN`]. Otherwise a compaction, or a pause of the whole process, would
    /// starve the lane that happened to have the turn.
    fn charge_last_turn(&mut self, now: Duration) {
        if let Some(at) = self.taken.at.take()
            && let Some(queue) = self.queues.get_mut(&self.taken.lane)
        {
            queue.used += now.saturating_sub(at).min(SLOW_TURN);
        }
        self.queues.retain(|_, queue| !queue.items.is_empty() || queue.used > self.progress);
    }

    /// Among lanes that have used the same time, the one with the oldest item goes first.
    fn next_lane(&self) -> Option<Lane> {
        let mut next: Option<((Duration, Arrival), Lane)> = None;
        for (lane, queue) in &self.queues {
            let Some(first) = queue.first() else { continue };
            let rank = (queue.used.max(self.progress), first);
            if next.is_none_or(|(best, _)| rank < best) && !self.must_wait(*lane, queue) {
                next = Some((rank, *lane));
            }
        }
        next.map(|(_, lane)| lane)
    }

    /// Returns whether the first item of a lane has to wait for an item of another lane.
    fn must_wait(&self, lane: Lane, queue: &Queue) -> bool {
        let Some((Place { arrival, behind }, item)) = queue.items.front() else { return true };
        match lane {
            Lane::Notices | Lane::Own => false,
            _ if self.has_any_up_to(Lane::Notices, *arrival) => true,
            Lane::Peer(_) if is_departure(item) => self.has_any_up_to(Lane::Events, *arrival),
            Lane::Peer(peer) => {
                self.has_any_up_to(Lane::Events, behind.events)
                    && queue.urgent_request().is_none()
                    && !self.has_overtaken_events(peer)
            }
            Lane::Events if matches!(item, Item::Stop) => {
                self.queues.keys().any(|other| self.has_any_up_to(*other, arrival - 1))
            }
            Lane::Events => {
                self.has_any_up_to(Lane::Own, behind.events)
                    || item
                        .life()
                        .is_some_and(|life| self.has_any_up_to(Lane::Peer(life.node), behind.departure))
            }
        }
    }

    fn first_of(&self, lane: Lane) -> Option<Arrival> {
        self.queues.get(&lane)?.first()
    }

    fn has_any_up_to(&self, lane: Lane, arrival: Arrival) -> bool {
        self.first_of(lane).is_some_and(|first| first <= arrival)
    }
}

fn is_call(item: &Item) -> bool {
    matches!(item, Item::Calls { .. } | Item::Open { .. })
}

/// Returns whether the item reports that a process has gone, or drops its bookkeeping.
fn is_departure(item: &Item) -> bool {
    item.is_end() || matches!(item, Item::Forgotten { .. })
}
