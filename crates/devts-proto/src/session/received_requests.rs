//! Tracks the peer's unanswered requests, and limits their number.
//!
//! A request takes one of the peer's *slots* until it is answered, or until the peer cancels it. A cancelled
//! request that is still queued does not run. One whose reply is deferred may still have work in progress,
//! so it moves to a separate limit for its event type until it is answered. Cancelling therefore cannot
//! start unlimited work, and a handler that keeps its abandoned replies blocks no other type of request.

use super::sorted_deque::SortedDeque;
use crate::call::Interest;
use crate::id::RequestId;
use crate::sorted::SortedMap;
use crate::time::Instant;

/// An unanswered request from the peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReceivedRequest {
    pub(super) ty: u16,
    pub(super) deadline: Instant,
    pub(super) interest: Interest,
    /// Whether it may become a straggler.
    pub(super) is_of_quorum: bool,
    /// The handler has returned without replying, so the reply no longer has to wait for this node's
    /// handlers.
    pub(super) deferred: bool,
}

/// Counts the open requests that are not [`Interest::Awaited`].
#[derive(Debug, Default)]
struct Unawaited {
    stragglers: usize,
    cancelled: usize,
    /// For each event type, the requests that are both cancelled and deferred.
    abandoned: SortedMap<u16, usize>,
}

impl Unawaited {
    fn add(&mut self, request: ReceivedRequest) {
        self.change(request, |count| *count += 1);
    }

    fn remove(&mut self, request: ReceivedRequest) {
        self.change(request, |count| *count -= 1);
    }

    fn change(&mut self, request: ReceivedRequest, change: impl Fn(&mut usize)) {
        match request.interest {
            Interest::Awaited => {}
            Interest::Straggler => change(&mut self.stragglers),
            Interest::Cancelled => {
                change(&mut self.cancelled);
                if request.deferred {
                    change(self.abandoned.entry(request.ty).or_default());
                }
            }
        }
    }
}

/// The peer's accepted, unanswered requests. Deferred ones are dropped at their deadline, since they may
/// never be answered.
#[derive(Debug, Default)]
pub(super) struct ReceivedRequests {
    highest: Option<RequestId>,
    open: SortedDeque<RequestId, ReceivedRequest>,
    unawaited: Unawaited,
    /// The deadlines of the deferred requests.
    deadlines: SortedDeque<(Instant, RequestId), ()>,
}

/// How to handle a received request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Accepted,
    /// Accepted in the slot of this straggler, which is now cancelled.
    Displaces(RequestId),
    Busy,
    /// The id is not higher than the previous one, which violates the protocol.
    OutOfOrder,
}

impl ReceivedRequests {
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn used_slots(&self) -> usize {
        self.open.len() - self.unawaited.cancelled
    }

    pub(super) fn admit(&mut self, id: RequestId, request: ReceivedRequest, slots: usize) -> Admission {
        if self.has_seen(id) {
            return Admission::OutOfOrder;
        }
        // Record the id even if the request is refused, so that `owes` does not treat it as still in flight.
        self.highest = Some(id);
        // One more than the slots, so that a handler still runs after all of its requests were cancelled at
        // once. That may be its only occasion to discard their replies.
        if self.unawaited.abandoned.get(&request.ty).is_some_and(|abandoned| *abandoned > slots) {
            return Admission::Busy;
        }
        let admission = match self.used_slots() {
            used if used < slots => Admission::Accepted,
            used if used == slots && request.interest == Interest::Awaited => {
                let Some(straggler) = self.displace_straggler(request) else { return Admission::Busy };
                Admission::Displaces(straggler)
            }
            _ => return Admission::Busy,
        };
        self.unawaited.add(request);
        self.open.insert(id, request);
        admission
    }

    /// Cancels the oldest straggler that can make way for a request.
    ///
    /// One that is deferred keeps running. If each request of a quorum could displace such a straggler, they
    /// would soon reach the limit of their type, which also refuses the awaited requests.
    fn displace_straggler(&mut self, newcomer: ReceivedRequest) -> Option<RequestId> {
        if self.unawaited.stragglers == 0 {
            return None;
        }
        let can_make_way = |request: &ReceivedRequest| {
            request.interest == Interest::Straggler && !(request.deferred && newcomer.is_of_quorum)
        };
        let id = *self.open.find_key(can_make_way)?;
        self.lower_interest(id, Interest::Cancelled).then_some(id)
    }

    /// Records that the peer has cancelled a request, or no longer waits for it. Returns `false` if that
    /// changes nothing.
    pub(super) fn lower_interest(&mut self, id: RequestId, interest: Interest) -> bool {
        let Some(request) = self.open.get_mut(&id).filter(|request| interest < request.interest) else {
            return false;
        };
        self.unawaited.remove(*request);
        request.interest = interest;
        self.unawaited.add(*request);
        true
    }

    /// Removes a request that is being answered. Returns `false` if it was already answered or belongs to an
    /// earlier session.
    pub(super) fn take_for_reply(&mut self, id: RequestId) -> bool {
        let Some(request) = self.open.remove(&id) else { return false };
        self.unawaited.remove(request);
        if request.deferred {
            self.deadlines.remove(&(request.deadline, id));
        }
        true
    }

    pub(super) fn defer(&mut self, id: RequestId) {
        if let Some(request) = self.open.get_mut(&id).filter(|request| !request.deferred) {
            self.unawaited.remove(*request);
            request.deferred = true;
            self.unawaited.add(*request);
            self.deadlines.insert((request.deadline, id), ());
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|((deadline, _), ())| *deadline)
    }

    /// Drops the deferred requests that have timed out.
    pub(super) fn expire(&mut self, now: Instant) {
        while let Some(((deadline, id), ())) = self.deadlines.first().copied()
            && deadline <= now
        {
            let was_open = self.take_for_reply(id);
            assert!(was_open, "each deadline belongs to an open request");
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
