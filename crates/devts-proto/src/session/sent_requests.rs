//! Tracks this node's unanswered requests in a session.

use super::sorted_deque::SortedDeque;
use crate::id::RequestId;
use crate::time::Instant;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

/// A shorter wait in the call lane is not deducted from the timeout of a request.
const NEGLIGIBLE_WAIT: Duration = Duration::from_millis(10);

#[derive(Debug)]
struct PendingRequest {
    deadline: Instant,
    /// The offsets of the request's timeout field in the call lane.
    remaining: Range<u64>,
}

/// This node's unanswered requests. Ids are not reused even across sessions, so that a late reply cannot be
/// matched to a newer request.
#[derive(Debug, Default)]
pub(super) struct SentRequests {
    last: u64,
    /// No request that has yet to be transmitted is older than this.
    unsent_since: Instant,
    pending: SortedDeque<RequestId, PendingRequest>,
    deadlines: SortedDeque<(Instant, RequestId), ()>,
}

impl SentRequests {
    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn contains(&self, id: RequestId) -> bool {
        self.pending.get(&id).is_some()
    }

    /// Returns the id that the next call to `add` will assign.
    pub(super) fn next_id(&self) -> RequestId {
        RequestId(self.last + 1)
    }

    pub(super) fn add(&mut self, deadline: Instant, remaining: Range<u64>) -> RequestId {
        let id = self.next_id();
        self.last = id.0;
        self.pending.insert(id, PendingRequest { deadline, remaining });
        self.deadlines.insert((deadline, id), ());
        id
    }

    /// Notes that all calls so far have been transmitted.
    pub(super) fn on_empty_lane(&mut self, now: Instant) {
        self.unsent_since = now;
    }

    pub(super) fn may_have_waited(&self, now: Instant) -> bool {
        !self.is_empty() && now >= self.unsent_since + NEGLIGIBLE_WAIT
    }

    /// Returns the timeout fields that start at these offsets of the call lane, each with its deadline.
    pub(super) fn timeouts_in(&self, offsets: Range<u64>) -> impl Iterator<Item = (Range<u64>, Instant)> {
        let Range { start, end } = offsets;
        self.pending
            .values_after(move |request| request.remaining.start < start)
            .take_while(move |request| request.remaining.start < end)
            .map(|request| (request.remaining.clone(), request.deadline))
    }

    /// Removes a request and returns the offsets of its timeout field, or `None` if it was not pending.
    pub(super) fn remove(&mut self, id: RequestId) -> Option<Range<u64>> {
        let pending = self.pending.remove(&id)?;
        let known = self.deadlines.remove(&(pending.deadline, id));
        debug_assert!(known.is_some(), "pending and deadlines hold the same requests");
        Some(pending.remaining)
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|((deadline, _), ())| *deadline)
    }

    /// Returns the request with the earliest deadline if it has timed out.
    pub(super) fn expired(&self, now: Instant) -> Option<RequestId> {
        self.deadlines.first().filter(|((deadline, _), ())| *deadline <= now).map(|((_, id), ())| *id)
    }

    /// Removes all requests and returns their ids in ascending order.
    pub(super) fn take_all(&mut self) -> Vec<RequestId> {
        self.deadlines = SortedDeque::default();
        core::mem::take(&mut self.pending).into_keys().collect()
    }
}
