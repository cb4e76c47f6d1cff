//! The future of `request`, which sends an event to one node and waits for the reply.

mod error;

pub use error::RequestError;

use crate::api::unaccepted::WaitingCaller;
use crate::message::bytes::with_shared_source;
use crate::message::event::{self, Event};
use crate::node_core::outgoing::AnyEvent;
use crate::node_core::{Core, OwnRequest, turn};
use crate::queues::command::{CallKind, Command, Replied, Request as RequestCommand};
use crate::queues::outbox::Refused;
use crate::queues::overload::MIN_WAIT;
use crate::sync::oneshot::{Receiver, oneshot};
use crate::sync::scope::Scope;
use crate::traces::request_scope;
use bytes::Bytes;
use devts_proto::config::MAX_RUN;
use devts_proto::engine::RequestError as Failure;
use devts_proto::{Instant, NodeId};
use devts_rt::BoxFuture;
use futures_util::FutureExt;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// The future returned by [`Cluster::request`](crate::Cluster::request).
#[must_use = "the request is not sent until this is awaited"]
pub struct Request<'a, E: Event> {
    /// The event, until the outbox has accepted it.
    event: Option<E>,
    pending: PendingRequest<'a>,
}

/// The future never pins the event.
impl<E: Event> Unpin for Request<'_, E> {}

impl<'a, E: Event> Request<'a, E> {
    pub(crate) fn new(core: &'a Arc<Core>, to: NodeId, event: E) -> Request<'a, E> {
        let name = event.named().map_or(E::NAME, |(name, _)| name);
        Request { event: Some(event), pending: PendingRequest::new(core, to, name, E::BACKGROUND) }
    }

    /// Sets the timeout of this request. The default is `Config::request_timeout` (5 s).
    pub fn timeout(mut self, timeout: Duration) -> Request<'a, E> {
        self.pending.timeout = timeout;
        self
    }

    /// Declares that the caller may continue without the reply. That also exempts the request from deadlock
    /// detection.
    pub(crate) fn of_quorum(mut self) -> Request<'a, E> {
        self.pending.is_of_quorum = true;
        self
    }

    /// Returns whether the request is still waiting for capacity in the outbox.
    pub(crate) fn is_unsent(&self) -> bool {
        self.event.is_some()
    }

    /// Declares a request that has been sent a straggler. Its receiver may then refuse it in favour of this
    /// node's other requests.
    pub(crate) fn leave_behind(&mut self) {
        self.pending.leave_behind();
    }
}

impl<E: Event> Future for Request<'_, E> {
    type Output = Result<E::Reply, RequestError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Request { event, pending } = &mut *self;
        let reply = pending.poll(event.as_ref().map(AnyEvent::new), cx);
        if !matches!(pending.state, State::Unsent) {
            *event = None;
        }
        let body = ready!(reply)?;
        let decode = || event::decode::<E, E::Reply>(&body);
        let reply = if body.len() > MAX_RUN { with_shared_source(&body, decode) } else { decode() };
        Poll::Ready(reply.map_err(|source| RequestError::Decode { to: pending.to, source }))
    }
}

impl<E: Event> fmt::Debug for Request<'_, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Request {{ {} to {} }}", self.pending.name, self.pending.to)
    }
}

/// The part of a request that does not depend on the event type, so that it is compiled only once.
struct PendingRequest<'a> {
    core: &'a Arc<Core>,
    to: NodeId,
    name: &'static str,
    is_background: bool,
    is_of_quorum: bool,
    is_straggler: bool,
    timeout: Duration,
    state: State,
    caller: WaitingCaller<'a>,
    /// Enforces the timeout until the engine takes over the request, and for requests to this node itself.
    timer: Option<BoxFuture<()>>,
    /// The time of the first poll.
    started: Option<Instant>,
    /// The `request` span. It is created on the first poll, so that `request(..).instrument(span)` sets its
    /// parent.
    scope: Option<Scope>,
}

enum State {
    Unsent,
    Waiting(u64, Receiver<Replied>, Option<OwnRequest>),
    /// The request fails with `Busy` when the timer expires.
    Refused,
    Done,
}

impl<'a> PendingRequest<'a> {
    fn new(core: &'a Arc<Core>, to: NodeId, name: &'static str, is_background: bool) -> PendingRequest<'a> {
        PendingRequest {
            core,
            to,
            name,
            is_background,
            is_of_quorum: false,
            is_straggler: false,
            timeout: core.config.request_timeout,
            state: State::Unsent,
            caller: WaitingCaller::new(core),
            timer: None,
            started: None,
            scope: None,
        }
    }

    fn leave_behind(&mut self) {
        self.is_straggler = true;
        match &self.state {
            State::Waiting(_, _, Some(own)) => own.leave_behind(),
            State::Waiting(call, ..) => self.core.command(Command::LeaveBehind { to: self.to, call: *call }),
            _ => {}
        }
    }

    fn timer(&mut self) -> &mut BoxFuture<()> {
        let core = self.core;
        let timeout = self.timeout;
        self.timer.get_or_insert_with(|| core.runtime.sleep(timeout))
    }

    fn timed_out(&self) -> RequestError {
        RequestError::Timeout { to: self.to, name: self.name, after: self.timeout }
    }

    fn unreachable(&self) -> RequestError {
        RequestError::Unreachable { to: self.to, name: self.name, after: self.timeout }
    }

    /// Sends the request and waits for the encoded reply. `event` is `Some` until the outbox has accepted it.
    fn poll(
        &mut self,
        event: Option<AnyEvent<'_>>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Bytes, RequestError>> {
        let scope = self
            .scope
            .take()
            .unwrap_or_else(|| request_scope(self.name, self.is_background, self.to, self.core.node));
        let reply = scope.enter(|| self.poll_reply(event, cx));
        self.scope = Some(scope);
        if reply.is_pending() {
            self.core.driver.release(); // flush now: the caller may block its thread while it waits
        }
        reply
    }

    /// Queues the request. Returns `Pending` while the outbox is full.
    fn poll_accepted(
        &mut self,
        event: &AnyEvent<'_>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RequestError>> {
        let in_turn = self.is_in_turn() && !self.is_of_quorum;
        if in_turn && self.to == self.core.node {
            return Poll::Ready(Err(RequestError::Deadlock { to: self.to, name: self.name }));
        }
        let (tx, rx) = oneshot();
        let call = self.core.next_call();
        let core = self.core;
        let started = *self.started.get_or_insert_with(|| Instant::from_origin(core.runtime.now()));
        let deadline = started + self.timeout;
        let started = (!self.is_background).then_some(started);
        let is_of_quorum = self.is_of_quorum;
        let command =
            RequestCommand { call, deadline, started, in_turn, is_of_quorum, is_straggler: false, tx };
        match self.core.call(self.to, event, &mut Some(CallKind::Request(command)), self.caller.caller(cx)) {
            Ok(()) => {
                let own = (self.to == self.core.node).then(|| OwnRequest::new(self.core, call));
                self.state = State::Waiting(call, rx, own);
                Poll::Ready(Ok(()))
            }
            Err(Refused::Wait) => {
                let timed_out = self.timer().poll_unpin(cx);
                timed_out.map(|()| Err(self.unreachable()))
            }
            Err(refused) => Poll::Ready(Err(RequestError::new(refused, self.to))),
        }
    }

    fn poll_reply(
        &mut self,
        event: Option<AnyEvent<'_>>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Bytes, RequestError>> {
        if let Some(event) = event {
            ready!(self.poll_accepted(&event, cx))?;
        }
        let State::Waiting(_, rx, own) = &mut self.state else { return self.poll_pause(cx) };
        // The engine enforces the timeout once it has the request. With a journal, the request may first wait
        // for an fsync, and our own timer has to cover that time.
        let is_own = own.is_some();
        let engine_has_timer = !is_own && (self.core.log.is_none() || rx.has_begun());
        match rx.poll_unpin(cx) {
            Poll::Ready(Some(Err(Failure::Busy))) => {
                self.begin_pause();
                self.poll_pause(cx)
            }
            Poll::Ready(reply) => {
                self.state = State::Done;
                Poll::Ready(self.reply(reply))
            }
            Poll::Pending if engine_has_timer => {
                self.timer = None;
                Poll::Pending
            }
            Poll::Pending => {
                ready!(self.timer().poll_unpin(cx));
                match &self.state {
                    _ if is_own => Poll::Ready(Err(self.timed_out())),
                    // Report `Unreachable` only if the request can still be withdrawn. If the engine has
                    // taken it in the meantime, the handler may run, and the engine reports the outcome.
                    State::Waiting(_, rx, _) if rx.give_up() => Poll::Ready(Err(self.unreachable())),
                    _ => Poll::Pending,
                }
            }
        }
    }

    /// Delays a refusal that has come at once. A turn is not delayed, because that would block its node.
    #[cold]
    fn begin_pause(&mut self) {
        let waited = Instant::from_origin(self.core.runtime.now()).since(self.started.unwrap_or_default());
        let pause = MIN_WAIT.min(self.timeout / 10).saturating_sub(waited);
        self.timer = (!pause.is_zero() && !self.is_in_turn()).then(|| self.core.runtime.sleep(pause));
        self.state = State::Refused;
    }

    #[cold]
    fn poll_pause(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, RequestError>> {
        assert!(matches!(self.state, State::Refused), "`Request` polled after completion");
        if let Some(timer) = &mut self.timer {
            ready!(timer.poll_unpin(cx));
        }
        self.state = State::Done;
        Poll::Ready(self.reply(Some(Err(Failure::Busy))))
    }

    fn is_in_turn(&self) -> bool {
        turn::blocks_node(self.core)
    }

    fn reply(&self, reply: Option<Replied>) -> Result<Bytes, RequestError> {
        let to = self.to;
        let name = self.name;
        Err(match reply {
            Some(Ok(body)) => return Ok(body),
            None => RequestError::Stopped,
            Some(Err(Failure::Timeout)) => self.timed_out(),
            Some(Err(Failure::Unreachable)) => self.unreachable(),
            Some(Err(Failure::PeerDown)) => RequestError::PeerDown { to },
            Some(Err(Failure::PeerRestarted)) => RequestError::PeerRestarted { to },
            Some(Err(Failure::NoHandler)) => RequestError::NoHandler { to, name },
            Some(Err(Failure::Busy)) => RequestError::Busy { to },
            Some(Err(Failure::Deadlock)) => RequestError::Deadlock { to, name },
            Some(Err(Failure::Remote(text))) => RequestError::Remote { to, text },
            Some(Err(other)) => RequestError::Remote { to, text: format!("{other:?}") },
        })
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        // A straggler is dropped only when this node stops, and should still reach its replica.
        if let State::Waiting(call, _, None) = self.state
            && !self.is_straggler
        {
            self.core.command(Command::Cancel { to: self.to, call });
        }
    }
}
