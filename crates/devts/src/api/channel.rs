//! [`Channel`], an ordered, bidirectional stream of typed messages with flow control, and the future that
//! opens one.

use crate::api::send;
use crate::api::turn::Turn;
use crate::api::unaccepted::WaitingCaller;
use crate::error;
use crate::members::announcement::Announcement;
use crate::message::event::Event;
use crate::node_core::outgoing::AnyEvent;
use crate::node_core::{Core, turn};
use crate::queues::command::{CallKind, Command};
use crate::queues::endpoint::{Endpoint, Opening};
use crate::queues::outbox::{OVERHEAD, Refused};
use devts_codec::encode::{CodecError, DecodeError, decode};
use devts_proto::engine::ChannelEnd;
use devts_proto::{Life, NodeId};
use serde::{Serialize, de::DeserializeOwned};
use std::error::Error as StdError;
use std::fmt;
use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// An error from opening a channel, or from sending or receiving on it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChannelError {
    /// No live member has this id.
    NotMember {
        /// The receiver.
        to: NodeId,
    },
    /// A node cannot open a channel to itself.
    Oneself,
    /// The event being handled did not open a channel, or the channel has already been accepted.
    NotOpened,
    /// This end of the channel has been closed.
    Closed,
    /// The peer has no handler for the event, or its handler did not accept the channel.
    NoHandler {
        /// The node at the other end.
        peer: NodeId,
    },
    /// The other end was dropped, or its node failed, left or restarted.
    PeerGone {
        /// The node at the other end.
        peer: NodeId,
    },
    /// This node already has 1024 open channels to the peer, or the peer is stopping.
    Busy {
        /// The node at the other end.
        peer: NodeId,
    },
    /// The outgoing buffer is full. Only returned inside a handler, hook or closure; other callers wait for
    /// capacity.
    Full,
    /// The encoded message exceeds the size limit.
    TooLarge {
        /// The encoded length in bytes.
        len: usize,
        /// The limit, `Config::engine.max_message`.
        max: usize,
    },
    /// The message could not be serialized.
    Encode(CodecError),
    /// The event's `NAME` is not a valid wire name.
    Name(&'static str),
    /// A received message could not be decoded, because the two ends use different types.
    Decode {
        /// The node at the other end.
        peer: NodeId,
        /// The decoding error.
        source: DecodeError,
    },
    /// This node is stopping or has stopped.
    Stopped,
    /// A client that chooses the peer itself found no member of this kind that responds.
    NoMemberOfKind {
        /// The kind, including the node's name if it has one.
        kind: String,
    },
}

impl ChannelError {
    fn new(refused: Refused, to: NodeId) -> ChannelError {
        match refused {
            Refused::Full | Refused::Wait | Refused::StorageFull => ChannelError::Full,
            Refused::Stopped => ChannelError::Stopped,
            Refused::NotMember => ChannelError::NotMember { to },
            Refused::TooLarge { len, max } => ChannelError::TooLarge { len, max },
            Refused::Encode(error) => ChannelError::Encode(error),
            Refused::Name(name) => ChannelError::Name(name),
        }
    }

    fn ended(end: ChannelEnd, peer: NodeId) -> ChannelError {
        match end {
            ChannelEnd::NoHandler => ChannelError::NoHandler { peer },
            ChannelEnd::Closed => ChannelError::Closed,
            ChannelEnd::Busy => ChannelError::Busy { peer },
            _ => ChannelError::PeerGone { peer },
        }
    }

    /// Always returns `false`, because channel operations have no timeout.
    pub fn is_timeout(&self) -> bool {
        false
    }

    /// Returns `true` if retrying the same call may succeed.
    pub fn is_retryable(&self) -> bool {
        use ChannelError::{Busy, Full, NoMemberOfKind, NotMember};
        matches!(self, Full | Busy { .. } | NotMember { .. } | NoMemberOfKind { .. })
    }

    /// Returns the peer that the error relates to, if any.
    pub fn peer(&self) -> Option<NodeId> {
        match self {
            ChannelError::NotMember { to: peer }
            | ChannelError::NoHandler { peer }
            | ChannelError::PeerGone { peer }
            | ChannelError::Busy { peer }
            | ChannelError::Decode { peer, .. } => Some(*peer),
            _ => None,
        }
    }
}

impl fmt::Display for ChannelError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ChannelError::NotMember { to } => send::not_member(f, *to),
            ChannelError::NoMemberOfKind { kind } => {
                write!(f, "cannot open a channel, because no member of kind `{kind}` responds: start one")
            }
            ChannelError::Oneself => {
                f.write_str("a node cannot open a channel to itself: choose another member")
            }
            ChannelError::NotOpened => f.write_str(
                "there is no channel to accept: call `accept` once, in the handler for the event that \
                 the other node passed to `open`",
            ),
            ChannelError::Closed => f.write_str("this end of the channel is closed: open a new one"),
            ChannelError::NoHandler { peer } => {
                write!(
                    f,
                    "node {peer} did not accept the channel: its handler for the event must call `cx.accept`"
                )
            }
            ChannelError::PeerGone { peer } => {
                write!(f, "the channel is broken: node {peer} dropped its end or is gone; open a new one")
            }
            ChannelError::Busy { peer } => write!(
                f,
                "node {peer} has too many open channels from this node, or is stopping: close some, or retry later"
            ),
            ChannelError::Full => error::full(f, "the outgoing buffer"),
            ChannelError::TooLarge { len, max } => error::too_large(f, *len, *max),
            ChannelError::Encode(error) => error::encode(f, error),
            ChannelError::Name(name) => error::bad_name(f, name),
            ChannelError::Decode { peer, .. } => {
                write!(
                    f,
                    "cannot decode a message from node {peer}: use the same two types at both ends of the \
                     channel"
                )
            }
            ChannelError::Stopped => f.write_str(error::STOPPED),
        }
    }
}

impl StdError for ChannelError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match self {
            ChannelError::Encode(error) => error::cause(error),
            ChannelError::Decode { source, .. } => Some(source),
            _ => None,
        }
    }
}

/// One end of a bidirectional channel. It sends messages of type `Up` and receives messages of type `Down`,
/// both in order.
///
/// Created by [`Cluster::open`](crate::Cluster::open) and [`Context::accept`](crate::Context::accept). Each
/// direction buffers up to `Config::engine.channel_window` (256 KiB). Dropping either end closes the channel
/// in both directions, but messages that were already sent are still delivered.
pub struct Channel<Up, Down> {
    core: Arc<Core>,
    endpoint: Arc<Endpoint>,
    types: PhantomData<fn(Up) -> Down>,
}

impl<Up: Serialize, Down: DeserializeOwned> Channel<Up, Down> {
    pub(crate) fn new(core: Arc<Core>, endpoint: Arc<Endpoint>) -> Channel<Up, Down> {
        Channel { core, endpoint, types: PhantomData }
    }

    /// Takes the channel that the event of the running turn has opened.
    pub(crate) fn accept(core: &Arc<Core>, turn: &mut Turn) -> Result<Channel<Up, Down>, ChannelError> {
        let endpoint = turn.opened.take().ok_or(ChannelError::NotOpened)?;
        Ok(Channel::new(core.clone(), endpoint))
    }

    /// Returns the id of the node at the other end.
    pub fn peer(&self) -> NodeId {
        self.endpoint.peer
    }

    /// Sends a message, waiting while the flow control window is full.
    ///
    /// `Ok` means that the message was queued. It is delivered unless the channel fails.
    ///
    /// # Errors
    ///
    /// Fails if the channel is broken, this end is closed, or the message is too large or cannot be encoded.
    /// Inside a handler, hook or closure, a full window returns [`ChannelError::Full`] instead of waiting.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before it completes, the message has not been sent, and is dropped with it.
    pub async fn send(&self, message: Up) -> Result<(), ChannelError> {
        let mut waiting = WakerGuard { endpoint: &self.endpoint, key: None };
        poll_fn(|cx| self.poll_send(&message, (&mut waiting.key, cx.waker()))).await
    }

    fn poll_send(&self, message: &Up, wait: (&mut Option<u64>, &Waker)) -> Poll<Result<(), ChannelError>> {
        match self.endpoint.poll_capacity(self.core.config.engine.channel_window, Some(wait)) {
            Ok(()) => Poll::Ready(self.queue(message)),
            Err(Some(end)) => Poll::Ready(Err(self.end_error(end))),
            // An ordinary handler must not wait for the window, because it would block the node. Handlers of
            // a `.concurrent` app may wait: other handlers keep running, and only the peer frees up the
            // window.
            Err(None) if turn::current(&self.core).is_some_and(|mark| !mark.concurrent) => {
                self.core.counted().channels_full += 1;
                Poll::Ready(Err(ChannelError::Full))
            }
            Err(None) => {
                self.core.driver.release(); // flush now: the caller may block its thread while it waits
                Poll::Pending
            }
        }
    }

    fn queue(&self, message: &Up) -> Result<(), ChannelError> {
        let mut outbox = self.core.outbox();
        let body =
            outbox.encode(message).map_err(|error| ChannelError::new(error.into(), self.endpoint.peer))?;
        self.endpoint.queued(body.len() + OVERHEAD).map_err(|end| self.end_error(end))?;
        // Compute the schema under the outbox lock, so that another task's message cannot overtake it.
        let schema = self.endpoint.schema_of(&self.core.messages, message);
        let mut is_first = schema.is_some_and(|(kind, schemas)| {
            outbox.push(Command::Announce(Announcement::MessageSchemas { kind, schemas }))
        });
        is_first |= outbox.push(Command::ChannelSend { endpoint: self.endpoint.clone(), body });
        drop(outbox);
        self.core.driver.queued(is_first);
        Ok(())
    }

    fn end_error(&self, end: ChannelEnd) -> ChannelError {
        if self.core.is_stopping() {
            ChannelError::Stopped
        } else {
            ChannelError::ended(end, self.endpoint.peer)
        }
    }

    /// Receives the next message. Returns `None` once the other end has closed and all messages have been
    /// received.
    ///
    /// Only one task may wait in `recv` at a time. Call it from a task rather than a handler: a peer's
    /// channel messages are queued behind its sends and requests, which cannot be handled until the current
    /// handler returns.
    ///
    /// # Errors
    ///
    /// Fails if the other end was lost without being closed, or if a message cannot be decoded.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. No message is lost if the future is dropped.
    pub async fn recv(&self) -> Result<Option<Down>, ChannelError> {
        let next = poll_fn(|cx| {
            let next = self.endpoint.poll_next(cx);
            if next.is_pending() {
                self.core.driver.release(); // flush now: the caller may block its thread until it gets a response
            }
            next
        });
        match next.await {
            Ok(body) => {
                self.core
                    .command(Command::ChannelConsumed { endpoint: self.endpoint.clone(), bytes: body.len() });
                let misread = self.endpoint.misread::<Down>(&self.core.messages);
                let misread = misread.map(|text| DecodeError::Serde(CodecError::Misread(text.into())));
                let message = misread.map_or_else(|| decode(&body), Err);
                message.map(Some).map_err(|source| ChannelError::Decode { peer: self.endpoint.peer, source })
            }
            Err(ChannelEnd::Closed) => Ok(None),
            Err(end) => Err(self.end_error(end)),
        }
    }

    /// Closes the sending half. The other end receives all messages sent so far, followed by `None`.
    pub fn close(&self) {
        let mut outbox = self.core.outbox(); // so that another task cannot queue a message after the close
        let close = Command::ChannelClose { endpoint: self.endpoint.clone(), why: ChannelEnd::Closed };
        let is_first = self.endpoint.shut() && outbox.push(close);
        drop(outbox);
        self.core.driver.queued(is_first);
    }
}

impl<Up, Down> Drop for Channel<Up, Down> {
    fn drop(&mut self) {
        if !self.endpoint.is_over() {
            self.endpoint.shut();
            self.core.command(Command::ChannelClose {
                endpoint: self.endpoint.clone(),
                why: ChannelEnd::PeerGone,
            });
        }
    }
}

impl<Up, Down> fmt::Debug for Channel<Up, Down> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Channel {{ peer: {} }}", self.endpoint.peer)
    }
}

/// Deregisters the waker of a `send` future that is dropped while it waits.
struct WakerGuard<'a> {
    endpoint: &'a Endpoint,
    key: Option<u64>,
}

impl Drop for WakerGuard<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.endpoint.forget(key);
        }
    }
}

/// The future returned by [`Cluster::open`](crate::Cluster::open).
#[must_use = "the channel is not opened until this is awaited"]
#[derive(Debug)]
pub struct Open<'a, E, Up, Down> {
    core: &'a Arc<Core>,
    to: NodeId,
    event: E,
    caller: WaitingCaller<'a>,
    types: PhantomData<fn(Up) -> Down>,
}

/// The future never pins the event.
impl<E, Up, Down> Unpin for Open<'_, E, Up, Down> {}

impl<'a, E: Event, Up, Down> Open<'a, E, Up, Down> {
    pub(crate) fn new(core: &'a Arc<Core>, to: NodeId, event: E) -> Self {
        Open { core, to, event, caller: WaitingCaller::new(core), types: PhantomData }
    }
}

impl<E: Event, Up: Serialize, Down: DeserializeOwned> Future for Open<'_, E, Up, Down> {
    type Output = Result<Channel<Up, Down>, ChannelError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        if this.to == this.core.node {
            return Poll::Ready(Err(ChannelError::Oneself));
        }
        let view = this.core.views.view();
        let life = view.member(this.to).map_or(Life { node: this.to, boot: 0 }, |member| member.life());
        let endpoint = Arc::new(Endpoint::new(life, None));
        endpoint.opened_by(E::NAME);
        let kind = CallKind::Open(Opening::new(endpoint.clone()));
        match this.core.call(this.to, &AnyEvent::new(&this.event), &mut Some(kind), this.caller.caller(cx)) {
            Ok(()) => Poll::Ready(Ok(Channel::new(this.core.clone(), endpoint))),
            Err(Refused::Wait) => {
                this.core.driver.release(); // flush now, as in `poll_send`
                Poll::Pending
            }
            Err(refused) => Poll::Ready(Err(ChannelError::new(refused, this.to))),
        }
    }
}
