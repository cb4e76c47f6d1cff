//! Tracks calls between the outbox and the engine: calls that are parked by backpressure, and callers that
//! wait for a reply or an acknowledgement.

use super::channels::Channels;
use crate::queues::command::{CallKind, Receipt, Replied, Request};
use crate::queues::outbox::OVERHEAD;
use crate::queues::overload::{Overload, Waiting};
use crate::sync::oneshot::Sender;
use bytes::Bytes;
use devts_proto::engine::{CallError, Engine, RequestArgs, RequestError, Undeliverable};
use devts_proto::sorted::SortedMap;
use devts_proto::{Instant, NodeId, RequestId};
use std::collections::{BTreeMap, VecDeque};

/// The capacity that an empty request queue keeps.
const KEPT_REQUESTS: usize = 64;

/// The pending calls of a node.
#[derive(Debug, Default)]
pub(super) struct Calls {
    /// For each peer, the calls that are waiting for capacity in its session, in order.
    parked: SortedMap<NodeId, VecDeque<Parked>>,
    /// The peers for which requests have been parked.
    congestion: SortedMap<NodeId, Congestion>,
    /// The receiver of each parked request that was refused, until that is reported.
    pub(super) overloaded: Vec<NodeId>,
    /// A lower bound on the deadlines of the parked requests.
    next_deadline: Instant,
    /// The peers whose sessions have free capacity again.
    pub(super) unblocked: Vec<NodeId>,
    /// For each peer, the size of the calls that the engine has accepted, but that still count against the
    /// outbox's limit.
    pub(super) accepted: Vec<(NodeId, usize)>,
    /// For each peer, the requests in flight, in the order in which they were sent.
    requests: SortedMap<NodeId, VecDeque<PendingRequest>>,
    /// Sends that wait for an acknowledgement.
    receipts: BTreeMap<u64, Sender<Receipt>>,
    next_receipt: u64,
    pub(super) channels: Channels,
    /// Sends and channel openings that could not be delivered, as `(receiver, type, reason)`.
    pub(super) failed: Vec<(NodeId, u16, Undeliverable)>,
}

/// A request in flight.
#[derive(Debug)]
struct PendingRequest {
    id: RequestId,
    /// The call id, used for cancellation.
    call: u64,
    tx: Sender<Replied>,
}

/// A call that is waiting for capacity in its peer's session.
#[derive(Debug)]
struct Parked {
    ty: u16,
    body: Bytes,
    kind: CallKind,
    /// The deadline of a request. `Instant::NEVER` for other calls.
    deadline: Instant,
}

impl Parked {
    /// Returns this call if it is the request with the call id `call`.
    fn request(&mut self, call: u64) -> Option<&mut Request> {
        match &mut self.kind {
            CallKind::Request(request) if request.call == call => Some(request),
            _ => None,
        }
    }
}

/// Judges the parked requests of one peer. The peer cannot, because it does not see how long they wait.
#[derive(Debug, Default)]
struct Congestion {
    overload: Overload,
    /// How often the session has had capacity again.
    served: u64,
}

impl Congestion {
    fn must_refuse(&mut self, request: &Request, now: Instant) -> bool {
        request.started.is_some_and(|started| {
            let waiting = Waiting { waited: now.since(started), timeout: request.deadline.since(started) };
            self.overload.must_refuse(waiting, self.served, now.since_origin())
        })
    }
}

/// The arguments of a call.
#[derive(Clone, Copy)]
struct Args<'a> {
    to: NodeId,
    ty: u16,
    body: &'a [u8],
    deadline: Instant,
}

impl Calls {
    /// Passes a call to the engine. The call is parked (queued here) if the peer's session is full, or if
    /// earlier calls to that peer are parked, so that calls stay in order.
    pub(super) fn call(
        &mut self,
        engine: &mut Engine,
        now: Instant,
        (to, ty): (NodeId, u16),
        body: &[u8],
        kind: CallKind,
    ) {
        let deadline = match &kind {
            // From here on, the driver and the engine enforce the deadline.
            CallKind::Request(request) if request.tx.begin() => request.deadline,
            CallKind::Request(_) => return self.free(to, body.len()),
            _ => Instant::NEVER,
        };
        let args = Args { to, ty, body, deadline };
        let refused = match self.parked.contains_key(&to) {
            true => Some(kind),
            false => self.offer(engine, now, args, kind),
        };
        if let Some(kind) = refused {
            let parked = Parked { ty, body: Bytes::copy_from_slice(body), kind, deadline };
            self.parked.entry(to).or_default().push_back(parked);
            self.next_deadline = self.next_deadline.min(deadline);
        }
    }

    /// Retries the parked calls of peers that have capacity again. Returns whether there were any such peers.
    ///
    /// This must run after all other engine outputs. A restarted peer gets a new session whose request ids
    /// start over, so a pending error for an old request could otherwise fail a new one with the same id.
    pub(super) fn retry(&mut self, engine: &mut Engine, now: Instant) -> bool {
        let peers = std::mem::take(&mut self.unblocked);
        peers.iter().for_each(|to| self.retry_to(engine, now, *to));
        !peers.is_empty()
    }

    fn retry_to(&mut self, engine: &mut Engine, now: Instant, to: NodeId) {
        let Some(mut parked) = self.parked.remove(&to) else { return };
        self.congestion.entry(to).or_default().served += 1;
        while let Some(Parked { ty, body, kind, deadline }) = parked.pop_front() {
            let args = Args { to, ty, body: &body, deadline };
            if let Some(kind) = self.offer(engine, now, args, kind) {
                parked.push_front(Parked { ty, body, kind, deadline });
                self.parked.insert(to, parked);
                return;
            }
        }
    }

    /// Offers a call to the engine. Returns `kind` to the caller if the peer's session is full.
    fn offer(
        &mut self,
        engine: &mut Engine,
        now: Instant,
        args: Args<'_>,
        kind: CallKind,
    ) -> Option<CallKind> {
        let Args { to, ty, body, .. } = args;
        let refused = match kind {
            CallKind::Send(None) => match engine.send(to, ty, body) {
                Err(CallError::Full) => return Some(CallKind::Send(None)),
                Err(_) => Some(None),
                Ok(()) => None,
            },
            CallKind::Send(Some(tx)) => match engine.send_confirmed(to, ty, body, self.next_receipt) {
                Err(CallError::Full) => return Some(CallKind::Send(Some(tx))),
                Err(_) => Some(Some(tx)),
                Ok(()) => {
                    self.receipts.insert(self.next_receipt, tx);
                    self.next_receipt += 1;
                    None
                }
            },
            CallKind::Request(request) => {
                if let Some(request) = self.request(engine, now, args, request) {
                    return Some(CallKind::Request(request));
                }
                None
            }
            CallKind::Open(opening) => match engine.open(to, ty, body) {
                Err(CallError::Full) => return Some(CallKind::Open(opening)),
                Err(_) => Some(None), // dropping `opening` closes the channel
                Ok(id) => {
                    self.channels.opened(engine, opening, id);
                    None
                }
            },
        };
        // The peer left the view after the caller had checked its membership. The caller may no longer be
        // waiting for the acknowledgement, so the failure is also reported to the `rejected` hook.
        if let Some(receipt) = refused {
            receipt.into_iter().for_each(|tx| tx.send(Err(Undeliverable::PeerDown)));
            self.failed.push((to, ty, Undeliverable::PeerDown));
        }
        self.free(to, body.len());
        None
    }

    /// Releases a call's bytes in the outbox, because the engine has accepted the call or the caller has
    /// given up.
    fn free(&mut self, to: NodeId, len: usize) {
        match self.accepted.last_mut() {
            Some((last, sum)) if *last == to => *sum += len + OVERHEAD,
            _ => self.accepted.push((to, len + OVERHEAD)),
        }
    }

    fn request(
        &mut self,
        engine: &mut Engine,
        now: Instant,
        args: Args<'_>,
        request: Request,
    ) -> Option<Request> {
        let Args { to, ty, body, deadline } = args;
        let timeout = deadline.since(now);
        let request_args = RequestArgs { in_turn: request.in_turn, ..RequestArgs::new(ty, body, timeout) };
        let result = if self.congestion.get_mut(&to).is_some_and(|peer| peer.must_refuse(&request, now)) {
            self.overloaded.push(to);
            Err(RequestError::Busy)
        } else if timeout.is_zero() {
            Err(RequestError::Unreachable)
        } else if request.is_of_quorum {
            Ok(engine.request_of_quorum(now, to, request_args))
        } else {
            Ok(engine.request(now, to, request_args))
        };
        match result {
            Ok(Ok(id)) => {
                let Request { call, tx, is_straggler, .. } = request;
                if is_straggler {
                    engine.leave_behind(to, id);
                }
                self.requests.entry(to).or_default().push_back(PendingRequest { id, call, tx });
            }
            Ok(Err(CallError::Full)) => return Some(request),
            Ok(Err(CallError::Deadlock)) => request.tx.send(Err(RequestError::Deadlock)),
            Ok(Err(_)) => request.tx.send(Err(RequestError::PeerDown)),
            Err(error) => request.tx.send(Err(error)),
        }
        None
    }

    /// Cancels a request whose caller has stopped waiting.
    pub(super) fn cancel(&mut self, engine: &mut Engine, to: NodeId, call: u64) {
        if let Some(request) = self.take_request(to, |request| request.call == call) {
            return engine.cancel(to, request.id);
        }
        let Some(parked) = self.parked.get_mut(&to) else { return };
        let at = parked.iter_mut().position(|parked| parked.request(call).is_some());
        let Some(cancelled) = at.and_then(|at| parked.remove(at)) else { return };
        if parked.is_empty() {
            self.parked.remove(&to);
        }
        self.free(to, cancelled.body.len());
    }

    /// Declares a request a straggler. It is usually among the newest.
    pub(super) fn leave_behind(&mut self, engine: &mut Engine, to: NodeId, call: u64) {
        let mut parked = self.parked.get_mut(&to).into_iter().flatten().rev();
        if let Some(request) = parked.find_map(|parked| parked.request(call)) {
            request.is_straggler = true;
        } else if let Some(request) =
            self.requests.get(&to).into_iter().flatten().rfind(|sent| sent.call == call)
        {
            engine.leave_behind(to, request.id);
        }
    }

    pub(super) fn replied(&mut self, from: NodeId, request: RequestId, result: Replied) {
        if let Some(PendingRequest { tx, .. }) = self.take_request(from, |awaited| awaited.id == request) {
            tx.send(result);
        }
    }

    /// Removes the first matching request. It is usually at the front, since most replies arrive in request
    /// order.
    fn take_request(
        &mut self,
        to: NodeId,
        matches: impl Fn(&PendingRequest) -> bool,
    ) -> Option<PendingRequest> {
        let requests = self.requests.get_mut(&to)?;
        let at = requests.iter().position(matches)?;
        let taken = if at == 0 { requests.pop_front() } else { requests.remove(at) };
        if requests.is_empty() {
            requests.shrink_to(KEPT_REQUESTS);
        }
        taken
    }

    /// Frees the empty request queues. Called when the membership changes.
    pub(super) fn forget_idle(&mut self) {
        self.requests.retain(|_, requests| !requests.is_empty());
        self.congestion.retain(|to, _| self.requests.contains_key(to));
    }

    pub(super) fn acknowledged(&mut self, receipt: u64, result: Receipt) {
        if let Some(tx) = self.receipts.remove(&receipt) {
            tx.send(result);
        }
    }

    /// Fails the parked requests whose deadline has passed.
    pub(super) fn expire(&mut self, now: Instant) {
        if now >= self.next_deadline {
            self.fail_expired(now);
            let deadlines = self.parked.values().flatten().map(|parked| parked.deadline);
            self.next_deadline = deadlines.min().unwrap_or(Instant::NEVER);
        }
    }

    fn fail_expired(&mut self, now: Instant) {
        let accepted = &mut self.accepted;
        self.parked.retain(|to, parked| {
            let (ended, left): (VecDeque<_>, VecDeque<_>) =
                std::mem::take(parked).into_iter().partition(|parked| parked.deadline <= now);
            for Parked { body, kind, .. } in ended {
                accepted.push((*to, body.len() + OVERHEAD));
                if let CallKind::Request(request) = kind {
                    request.tx.send(Err(RequestError::Unreachable));
                }
            }
            *parked = left;
            !parked.is_empty()
        });
    }

    /// Returns the time at which [`Calls::expire`] should be called next.
    pub(super) fn deadline(&self) -> Instant {
        self.next_deadline
    }

    /// Returns whether no call or channel message is parked.
    pub(super) fn is_empty(&self) -> bool {
        self.parked.is_empty() && self.channels.are_flushed()
    }
}

#[cfg(test)]
mod tests {
    use super::Calls;
    use crate::queues::command::CallKind;
    use crate::queues::endpoint::{Endpoint, Opening};
    use crate::sync::oneshot::oneshot;
    use devts_proto::engine::{Engine, Me, Undeliverable};
    use devts_proto::{Instant, Life, NodeId, config};
    use futures_util::FutureExt;
    use std::sync::Arc;

    /// The node's `rejected` hook must be notified as well as the caller, because the caller may have stopped
    /// waiting for the acknowledgement or dropped the channel.
    #[test]
    fn calls_to_a_failed_peer_are_reported_as_undeliverable() {
        let [node, peer] = [1, 2].map(|number| NodeId::new(number).unwrap());
        let me = Me {
            life: Life { node, boot: 1 },
            address: ([127, 0, 0, 1], 1).into(),
            kind: "test".into(),
            info: bytes::Bytes::new(),
        };
        let mut engine = Engine::new(Instant::ZERO, config::Config::lan(), me, 1);
        let (mut calls, (receipt, answer)) = (Calls::default(), oneshot());
        calls.call(&mut engine, Instant::ZERO, (peer, 3), b"x", CallKind::Send(Some(receipt)));
        assert_eq!(answer.now_or_never(), Some(Some(Err(Undeliverable::PeerDown))));
        let endpoint = Arc::new(Endpoint::new(Life { node: peer, boot: 1 }, None));
        let opening = Opening::new(endpoint);
        calls.call(&mut engine, Instant::ZERO, (peer, 4), b"x", CallKind::Open(opening));
        assert_eq!(calls.failed, [3, 4].map(|ty| (peer, ty, Undeliverable::PeerDown)));
    }
}
