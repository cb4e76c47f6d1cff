//! Sends the responses to requests, either when the handler returns or later through a [`Reply`] token.
//!
//! Dropping a token responds with an error, so that the requester does not have to wait for its timeout.

use crate::error::Error;
use crate::node_core::Core;
use crate::queues::command::{Command, Replied};
use crate::sync::oneshot::Sender;
use crate::sync::scope::Scope;
use bytes::Bytes;
use devts_codec::encode::{self, Codec, Encode, EncodeError};
use devts_codec::schema::{self, AnyValue, Check, RoundTripFn, ValueToSend};
use devts_proto::engine::{Interest, Outcome, RequestError};
use devts_proto::{Instant, Life, RequestId};
use serde::Serialize;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

/// The reply check for handlers without a declared reply type. It accepts every reply.
pub(crate) const UNTYPED: (RoundTripFn, Check) = (|_, _| Ok(true), Check::Passed);

/// Responds to one request exactly once. If it is dropped first, it responds with an error.
pub(crate) struct Replier {
    core: Arc<Core>,
    /// The codec of the request, which is also used for the reply.
    codec: Codec,
    /// The deadline of a remote requester. `Instant::NEVER` for a local one.
    deadline: Instant,
    /// The function that test-decodes the reply, and whether every reply must be checked.
    pub(crate) read: (RoundTripFn, Check),
    to: Option<Requester>,
}

enum Requester {
    Peer(Life, RequestId),
    Own(Sender<Replied>),
}

impl Replier {
    pub(crate) fn to_peer(
        core: Arc<Core>,
        codec: Codec,
        (peer, request): (Life, RequestId),
        deadline: Instant,
    ) -> Replier {
        Replier { core, codec, read: UNTYPED, deadline, to: Some(Requester::Peer(peer, request)) }
    }

    pub(crate) fn to_own(core: Arc<Core>, codec: Codec, tx: Sender<Replied>) -> Replier {
        Replier { core, codec, read: UNTYPED, deadline: Instant::NEVER, to: Some(Requester::Own(tx)) }
    }

    /// Returns whether the requester is still waiting, as far as this node can tell.
    fn is_awaited(&self) -> bool {
        match &self.to {
            Some(Requester::Peer(peer, _)) => {
                let is_member =
                    self.core.views.view().member(peer.node).is_some_and(|member| member.life() == *peer);
                is_member
                    && !self.is_cancelled()
                    && Instant::from_origin(self.core.runtime.now()) < self.deadline
            }
            Some(Requester::Own(tx)) => !tx.is_closed(),
            None => false,
        }
    }

    fn is_cancelled(&self) -> bool {
        self.request().is_some_and(|(peer, request)| {
            self.core.interests.get(Some(peer), request) == Interest::Cancelled
        })
    }

    /// Returns the requester and the request id, if the request came from another node.
    pub(crate) fn request(&self) -> Option<(Life, RequestId)> {
        match self.to {
            Some(Requester::Peer(peer, request)) => Some((peer, request)),
            _ => None,
        }
    }

    /// Sends the reply.
    pub(crate) fn answer(mut self, reply: &dyn AnyValue) {
        let codec = self.codec;
        let read = self.read;
        // If encoding panics, `self` is dropped, which responds with an error.
        let in_place = (read.1 == Check::Passed).then(|| self.put(&ValueToSend::Unencoded(codec, reply)));
        let answered = match in_place {
            // Encoding in place also fails if CBOR skips a field. The slow path encodes into a buffer and
            // checks whether the result can be decoded.
            None | Some(Err(EncodeError::Serde(_))) => {
                let reply = schema::encode_checked(reply, codec, read).map_err(EncodeError::Serde);
                reply.and_then(|reply| self.put(&ValueToSend::Encoded(reply)))
            }
            Some(answered) => answered,
        };
        match answered {
            Ok(()) => self.to = None,
            Err(error) => self.refuse_now(Outcome::Remote, &encode_error_message(&error)),
        }
    }

    /// Sends a confirmation, which promises that events are applied here, but not that they are durable.
    ///
    /// It waits for the events that their handlers have emitted, and for no others. A slow disk would
    /// otherwise delay the confirmations of all emitters.
    pub(crate) fn confirm(mut self, reply: &dyn AnyValue) {
        let is_urgent = self.core.log.as_ref().is_some_and(|log| log.are_reactions_durable());
        let mut body = Vec::new();
        let value = ValueToSend::Unencoded(self.codec, reply);
        match self.request().filter(|_| is_urgent) {
            Some((to, request)) if encode::append(&mut body, [], &value, usize::MAX / 2).is_ok() => {
                self.to = None;
                self.core.command(Command::UrgentReply { to, request, body });
            }
            _ => self.answer(reply),
        }
    }

    fn put(&mut self, reply: &ValueToSend<'_, dyn AnyValue + '_>) -> Result<(), EncodeError> {
        match self.to {
            Some(Requester::Peer(to, request)) => self.answer_peer(to, request, reply),
            Some(Requester::Own(_)) => self.answer_local(reply),
            None => Ok(()),
        }
    }

    fn answer_peer(&self, to: Life, request: RequestId, reply: &impl Encode) -> Result<(), EncodeError> {
        let mut outbox = self.core.outbox();
        let body = outbox.encode(reply)?;
        let is_first = outbox.push(Command::Reply { to, request, outcome: Outcome::Ok, body });
        drop(outbox);
        self.core.driver.queued(is_first);
        Ok(())
    }

    fn answer_local(&mut self, reply: &impl Encode) -> Result<(), EncodeError> {
        let mut body = Vec::new();
        encode::append(&mut body, [], reply, usize::MAX / 2)?;
        if let Some(Requester::Own(tx)) = self.to.take() {
            self.deliver_local(tx, Ok(Bytes::from(body)));
        }
        Ok(())
    }

    /// Delivers a reply to a local requester.
    ///
    /// With a journal, the reply goes through the driver, so that it waits for the fsync like replies to
    /// other nodes.
    fn deliver_local(&self, tx: Sender<Replied>, reply: Replied) {
        match self.core.log {
            Some(_) => self.core.command(Command::ReplyOwn { tx, reply }),
            None => tx.send(reply),
        }
    }

    /// Responds with an error.
    pub(crate) fn refuse(mut self, outcome: Outcome, text: &str) {
        self.refuse_now(outcome, text);
    }

    fn refuse_now(&mut self, outcome: Outcome, text: &str) {
        match self.to.take() {
            Some(Requester::Peer(to, request)) => {
                let mut outbox = self.core.outbox();
                let body = outbox.body(text.as_bytes());
                let is_first = outbox.push(Command::Reply { to, request, outcome, body });
                drop(outbox);
                self.core.driver.queued(is_first);
            }
            Some(Requester::Own(tx)) => {
                let error = match outcome {
                    Outcome::NoHandler => RequestError::NoHandler,
                    Outcome::Busy => RequestError::Busy,
                    _ => RequestError::Remote(text.into()),
                };
                self.deliver_local(tx, Err(error));
            }
            None => {}
        }
    }
}

fn encode_error_message(error: &EncodeError) -> String {
    match error {
        EncodeError::TooLarge { len, max } => {
            format!("the reply is {len} bytes long, and the limit is {max}")
        }
        EncodeError::Serde(error) => format!("the reply cannot be encoded: {error}"),
    }
}

impl Drop for Replier {
    fn drop(&mut self) {
        if self.to.is_none() {
            return;
        }
        // Only the sender of a displaced straggler reads this reply, and it has to count a miss.
        if self.is_cancelled() {
            return self.refuse_now(Outcome::Busy, "");
        }
        let panicking = std::thread::panicking();
        let text = if panicking {
            "the handler panicked before it replied"
        } else {
            "the handler dropped the request without a reply"
        };
        self.refuse_now(Outcome::Remote, text);
    }
}

impl fmt::Debug for Replier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Replier")
    }
}

/// A token for responding to a request after its handler has returned. Created by
/// [`Context::defer`](crate::Context::defer).
///
/// Dropping the token responds with an error.
#[derive(Debug)]
#[must_use = "dropping it answers the request with an error"]
pub struct Reply<R> {
    replier: Option<Replier>,
    /// Keeps the handler's span open until the response is sent.
    scope: Scope,
    reply: PhantomData<fn(R)>,
}

impl<R: Serialize> Reply<R> {
    pub(crate) fn new(replier: Option<Replier>) -> Reply<R> {
        Reply { replier, scope: Scope::current(), reply: PhantomData }
    }

    /// Runs a closure in the `tracing` span of the request, so that its tasks and messages are part of the
    /// request's trace. Use it for requests that wait in a queue and are served later, by another handler or
    /// closure.
    ///
    /// ```
    /// # use devts::{Context, Event, handlers::Reply};
    /// # #[derive(serde::Serialize, serde::Deserialize, Event)]
    /// # #[event("shop.shipped")]
    /// # struct Shipped(u64);
    /// # struct Shop { orders: Vec<(u64, Reply<bool>)> }
    /// fn ship_all(shop: &mut Shop, cx: &mut Context<Shop>) {
    ///     for (order, reply) in shop.orders.drain(..) {
    ///         let shipped = reply.in_span(|| cx.emit(Shipped(order)));
    ///         reply.send(shipped.is_ok());
    ///     }
    /// }
    /// ```
    pub fn in_span<T>(&self, work: impl FnOnce() -> T) -> T {
        self.scope.resume(work)
    }

    /// Returns whether a requester is still waiting for the reply.
    ///
    /// This is `false` if the event was not a request, if the request has timed out, or if the requester has
    /// dropped its future. A node that holds tokens for a long time should use it to discard stale ones. Once
    /// it holds more than 256 (`engine.requests`) that one peer has dropped for one event type, that peer's
    /// further requests of the type fail with `Busy`.
    pub fn is_awaited(&self) -> bool {
        self.replier.as_ref().is_some_and(Replier::is_awaited)
    }

    /// Sends the reply.
    pub fn send(self, reply: R) {
        if let Some(replier) = self.replier {
            self.scope.enter(|| replier.answer(&reply));
        }
    }

    /// Responds with an error, which the requester receives as text.
    pub fn fail(self, error: impl Into<Error>) {
        if let Some(replier) = self.replier {
            self.scope.enter(|| replier.refuse(Outcome::Remote, &crate::error::line(error.into().as_ref())));
        }
    }
}

/// Replies whether this node has applied a write, without waiting for unrelated writes to its disk.
pub fn reply_has_applied(reply: Reply<bool>, has_applied: bool) {
    if let Some(replier) = reply.replier {
        reply.scope.enter(|| replier.confirm(&has_applied));
    }
}

/// The marker that a handler returns after deferring its reply with
/// [`Context::defer`](crate::Context::defer).
#[derive(Debug)]
pub struct Deferred<R>(pub(crate) std::marker::PhantomData<fn() -> R>);
