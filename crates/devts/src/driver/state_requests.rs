//! Snapshot requests from peers that dispatch has not started to serve. The driver refuses them at their
//! deadline, so that a stuck handler cannot block a joining node forever.

use devts_proto::engine::{Engine, StateRefusal};
use devts_proto::{Instant, Life};
use std::collections::VecDeque;

/// The deadline, sender and id of each request, sorted by deadline.
#[derive(Debug, Default)]
pub(super) struct StateRequests(VecDeque<(Instant, Life, u64)>);

impl StateRequests {
    /// Adds a request. Its deadline must not be earlier than the previous ones.
    pub(super) fn add(&mut self, deadline: Instant, from: Life, request_id: u64) {
        self.0.push_back((deadline, from, request_id));
    }

    /// Removes a request that dispatch has started to serve. Its deadline no longer applies, because taking a
    /// large snapshot may legitimately take longer.
    pub(super) fn answered(&mut self, from: Life, request_id: u64) {
        self.0.retain(|(_, sender, number)| (*sender, *number) != (from, request_id));
    }

    /// Refuses the requests whose deadline has passed. Returns whether there were any.
    pub(super) fn expire(&mut self, engine: &mut Engine, now: Instant) -> bool {
        let before = self.0.len();
        while let Some((_, from, request_id)) =
            self.0.front().copied().filter(|(deadline, ..)| *deadline <= now)
        {
            self.0.pop_front();
            engine.refuse_state(from, request_id, StateRefusal::NotReady);
        }
        self.0.len() < before
    }

    /// Returns the earliest deadline.
    pub(super) fn deadline(&self) -> Instant {
        self.0.front().map_or(Instant::NEVER, |(deadline, ..)| *deadline)
    }
}
