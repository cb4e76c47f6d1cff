//! [`Channel`], an ordered, bidirectional stream of typed messages with flow control, and the future that
//! opens one.

mod byte_stream;
mod end;
mod error;

pub use byte_stream::ByteStream;
pub(crate) use end::End;
pub use error::ChannelError;

use crate::api::turn::Turn;
use crate::api::unaccepted::WaitingCaller;
use crate::members::announcement::Announcement;
use crate::message::bytes::with_shared_source;
use crate::message::event::Event;
use crate::node_core::Core;
use crate::node_core::outgoing::AnyEvent;
use crate::queues::command::{CallKind, Command};
use crate::queues::endpoint::{Endpoint, Opening};
use crate::queues::outbox::{OVERHEAD, Refused};
use devts_codec::encode::{CodecError, DecodeError, decode};
use devts_proto::config::MAX_RUN;
use devts_proto::{ChannelId, Life, NodeId};
use serde::{Serialize, de::DeserializeOwned};
use std::fmt;
use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// One end of a bidirectional channel. It sends messages of type `Up` and receives messages of type `Down`,
/// both in order.
///
/// Created by [`Cluster::open`](crate::Cluster::open) and [`Context::accept`](crate::Context::accept). A
/// sender waits for a slow reader: see `Config::engine.channel_window`. Sends and requests may overtake the
/// messages of a channel.
///
/// # Closing and dropping
///
/// In either case, the other end first receives all messages that were sent before.
///
/// | This end | `recv` at the other end | `send` at the other end |
/// |---|---|---|
/// | is [closed](Channel::close) | `Ok(None)` | works until this end is dropped |
/// | is dropped without `close` | [`ChannelError::PeerGone`] | the same error |
/// | is dropped without `close`, and its handler has failed | [`ChannelError::Remote`] | the same error |
///
/// A task that panics or is cancelled therefore never looks like one that has sent everything. If a node
/// fails, the other end gets `PeerGone` too, and the last messages may be missing. A drop within the
/// accepting handler takes effect when that handler returns.
pub struct Channel<Up, Down> {
    end: Arc<End>,
    types: PhantomData<fn(Up) -> Down>,
}

impl<Up: Serialize, Down: DeserializeOwned> Channel<Up, Down> {
    /// Takes the channel that the event of the running turn has opened.
    pub(crate) fn accept(turn: &Turn) -> Result<Channel<Up, Down>, ChannelError> {
        let end = turn.opened.clone().filter(|end| end.accept()).ok_or(ChannelError::NotOpened)?;
        Ok(Channel { end, types: PhantomData })
    }

    /// Returns the id of the node at the other end.
    pub fn peer(&self) -> NodeId {
        self.end.endpoint.peer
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
        let mut waiting = WakerGuard { endpoint: &self.end.endpoint, key: None };
        poll_fn(|cx| self.end.poll_capacity((&mut waiting.key, cx.waker()))).await?;
        self.queue(&message)
    }

    /// `message` is an `Up`, or a borrowed value with the same encoding.
    fn queue(&self, message: &impl Serialize) -> Result<(), ChannelError> {
        let End { core, endpoint, .. } = &*self.end;
        let mut outbox = core.outbox();
        let body = outbox.encode(message).map_err(|error| ChannelError::new(error.into(), endpoint.peer))?;
        endpoint.queued(body.len() + OVERHEAD).map_err(|end| self.end.error(end))?;
        // Compute the schema under the outbox lock, so that another task's message cannot overtake it.
        let schema = endpoint.schema_of(&core.messages, message);
        let mut is_first = schema.is_some_and(|(kind, schemas)| {
            outbox.push(Command::Announce(Announcement::MessageSchemas { kind, schemas }))
        });
        is_first |= outbox.push(Command::ChannelSend { endpoint: endpoint.clone(), body });
        drop(outbox);
        core.driver.queued(is_first);
        Ok(())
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
    /// Fails if the other end was dropped or lost without being closed, or if a message cannot be decoded.
    /// In a turn, the opener of a channel to its own node always gets [`ChannelError::Oneself`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. No message is lost if the future is dropped.
    pub async fn recv(&self) -> Result<Option<Down>, ChannelError> {
        poll_fn(|cx| self.poll_recv(cx)).await
    }

    fn poll_recv(&self, cx: &mut Context<'_>) -> Poll<Result<Option<Down>, ChannelError>> {
        let Some(body) = ready!(self.end.poll_next(cx))? else { return Poll::Ready(Ok(None)) };
        let message = match self.end.endpoint.misread::<Down>(&self.end.core.messages) {
            Some(text) => Err(DecodeError::Serde(CodecError::Misread(text.into()))),
            None if body.len() > MAX_RUN => with_shared_source(&body, || decode(&body)),
            None => decode(&body),
        };
        Poll::Ready(message.map(Some).map_err(|source| ChannelError::Decode { peer: self.peer(), source }))
    }

    /// Closes the sending half. The other end receives all messages sent so far, followed by `None`.
    pub fn close(&self) {
        _ = self.end.close(); // `recv` reports a broken channel
    }
}

impl<Up, Down> fmt::Debug for Channel<Up, Down> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Channel {{ peer: {} }}", self.end.endpoint.peer)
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
        let endpoint = opening_endpoint(this.core, this.to);
        endpoint.opened_by(E::NAME);
        let kind = CallKind::Open(Opening::new(endpoint.clone()));
        match this.core.call(this.to, &AnyEvent::new(&this.event), &mut Some(kind), this.caller.caller(cx)) {
            Ok(()) => {
                Poll::Ready(Ok(Channel { end: End::new(this.core.clone(), endpoint), types: PhantomData }))
            }
            Err(Refused::Wait) => {
                this.core.driver.release(); // flush now: the caller may block its thread while it waits
                Poll::Pending
            }
            Err(refused) => Poll::Ready(Err(ChannelError::new(refused, this.to))),
        }
    }
}

fn opening_endpoint(core: &Core, to: NodeId) -> Arc<Endpoint> {
    if to == core.node {
        return Arc::new(Endpoint::to_itself(to, ChannelId(core.next_call() << 1)));
    }
    let life = core.views.view().member(to).map_or(Life { node: to, boot: 0 }, |member| member.life());
    Arc::new(Endpoint::new(life, None))
}
