//! The items of one lane, and the search for urgent requests among them.
//!
//! A request is *urgent* once its caller has waited for half of the timeout. That is early enough for it to
//! be served before it counts as late.

use crate::queues::interests::Interests;
use crate::queues::mailbox::{Item, RequestTimes};
use devts_proto::engine::Interest;
use devts_proto::{Instant, RequestId};
use std::collections::VecDeque;
use std::time::Duration;

/// In a long queue, one more request is urgent at every turn, and a search takes longer than a quick turn.
const SEARCH_INTERVAL: Duration = super::IN_ORDER;

/// The position of an item in the arrival order, starting at 1.
pub(super) type Arrival = u64;

/// The newest earlier items in another lane that an item stays behind. Zero means none.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Predecessors {
    pub(super) events: Arrival,
    pub(super) departure: Arrival,
}

/// Where an item stands in the order of the backlog.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Place {
    pub(super) arrival: Arrival,
    pub(super) behind: Predecessors,
}

/// The items of one lane, in arrival order.
#[derive(Debug, Default)]
pub(super) struct Queue {
    pub(super) items: VecDeque<(Place, Item)>,
    /// The handler time that the lane has used, on the scale of `Lanes::progress`.
    pub(super) used: Duration,
    /// The newest urgent request at the last search, and its item.
    urgent: Option<(Arrival, RequestId)>,
    /// When the next request becomes urgent.
    next_search: Instant,
}

fn urgent_at(times: RequestTimes) -> Instant {
    times.arrived + times.deadline.since(times.arrived) / 2
}

impl Queue {
    pub(super) fn first(&self) -> Option<Arrival> {
        self.items.front().map(|(place, _)| place.arrival)
    }

    pub(super) fn push(&mut self, place: Place, item: Item) {
        for (_, times) in item.requests() {
            self.next_search = self.next_search.min(urgent_at(times));
        }
        self.items.push_back((place, item));
    }

    /// Returns the newest urgent request that is still queued.
    pub(super) fn urgent_request(&self) -> Option<RequestId> {
        let (arrival, request) = self.urgent?;
        (self.first()? <= arrival).then_some(request)
    }

    /// Brings [`Queue::urgent_request`] up to date.
    pub(super) fn find_urgent_request(&mut self, now: Instant, interests: &Interests) {
        if now < self.next_search {
            return;
        }
        self.urgent = None;
        self.next_search = Instant::NEVER;
        for (place, item) in self.items.iter().filter(|(_, item)| !item.is_dropped_own_request()) {
            for (request, times) in item.requests() {
                if now >= times.deadline || interests.get(item.life(), request) != Interest::Awaited {
                    continue;
                }
                if now >= urgent_at(times) {
                    self.urgent = Some((place.arrival, request));
                } else {
                    self.next_search = self.next_search.min(urgent_at(times));
                }
            }
        }
        self.next_search = self.next_search.max(now + SEARCH_INTERVAL);
    }
}
