//! Tracks the outstanding requests of a session in both directions.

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

/// An unanswered request from the peer.
#[derive(Debug)]
struct ReceivedRequest {
    deadline: Instant,
    /// The handler has returned without replying, so the reply no longer has to wait for this node's
    /// handlers.
    deferred: bool,
}

/// The peer's accepted, unanswered requests. Deferred ones are dropped at their deadline, since they may
/// never be answered.
#[derive(Debug, Default)]
pub(super) struct ReceivedRequests {
    highest: Option<RequestId>,
    open: SortedDeque<RequestId, ReceivedRequest>,
    /// The deadlines of the deferred requests.
    deadlines: SortedDeque<(Instant, RequestId), ()>,
}

/// How to handle a received request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Accepted,
    Busy,
    /// The id is not higher than the previous one, which violates the protocol.
    OutOfOrder,
}

impl ReceivedRequests {
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    pub(super) fn admit(&mut self, id: RequestId, deadline: Instant, max: usize) -> Admission {
        if self.highest.is_some_and(|highest| id <= highest) {
            return Admission::OutOfOrder;
        }
        // Record the id even if the request is refused, so that `owes` does not treat it as still in flight.
        self.highest = Some(id);
        if self.open.len() >= max {
            return Admission::Busy;
        }
        self.open.insert(id, ReceivedRequest { deadline, deferred: false });
        Admission::Accepted
    }

    /// Removes a request that is being answered. Returns `false` if it was already answered or belongs to an
    /// earlier session.
    pub(super) fn take_for_reply(&mut self, id: RequestId) -> bool {
        let Some(request) = self.open.remove(&id) else { return false };
        if request.deferred {
            self.deadlines.remove(&(request.deadline, id));
        }
        true
    }

    pub(super) fn defer(&mut self, id: RequestId) {
        if let Some(request) = self.open.get_mut(&id).filter(|request| !request.deferred) {
            request.deferred = true;
            self.deadlines.insert((request.deadline, id), ());
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|((deadline, _), ())| *deadline)
    }

    /// Drops the deferred requests that have timed out.
    pub(super) fn expire(&mut self, now: Instant) {
        while let Some((due @ (deadline, id), ())) = self.deadlines.first().copied()
            && deadline <= now
        {
            self.deadlines.remove(&due);
            self.open.remove(&id);
        }
    }

    pub(super) fn owes(&self, id: RequestId) -> bool {
        match self.open.get(&id) {
            Some(request) => !request.deferred,
            None => !self.has_seen(id),
        }
    }

    /// Returns whether this request has arrived, relying on ids arriving in ascending order.
    pub(super) fn has_seen(&self, id: RequestId) -> bool {
        self.highest.is_some_and(|highest| id <= highest)
    }
}
