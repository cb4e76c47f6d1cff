//! The futures and the errors of `send`, which sends an event to one node.

use crate::api::emit::Unsent;
use crate::api::unaccepted::Unaccepted;
use crate::error;
use crate::message::event::Event;
use crate::message::rejected;
use crate::node_core::Core;
use crate::node_core::outgoing::AnyEvent;
use crate::queues::command::{CallKind, Receipt};
use crate::queues::outbox::{Caller, Refused};
use crate::sync::oneshot::{Receiver, oneshot};
use devts_codec::encode::CodecError;
use devts_proto::NodeId;
use devts_proto::engine::Undeliverable;
use futures_util::FutureExt;
use std::error::Error as StdError;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// An error from [`Cluster::send`](crate::Cluster::send).
#[non_exhaustive]
pub enum SendError<E> {
    /// The outgoing buffer for this peer is full. Only returned inside a handler, hook or closure; other
    /// callers wait for capacity.
    Full {
        /// The receiver.
        to: NodeId,
        /// The event.
        event: Unsent<E>,
    },
    /// No live member has this id.
    NotMember {
        /// The receiver.
        to: NodeId,
        /// The event.
        event: Unsent<E>,
    },
    /// The encoded event exceeds the size limit.
    TooLarge {
        /// The encoded length in bytes.
        len: usize,
        /// The limit, `Config::engine.max_message`.
        max: usize,
        /// The event.
        event: Unsent<E>,
    },
    /// The event could not be serialized.
    Encode {
        /// The serialization error.
        source: CodecError,
        /// The event.
        event: Unsent<E>,
    },
    /// The event's `NAME` is not a valid wire name.
    Name {
        /// The invalid name.
        name: &'static str,
        /// The event.
        event: Unsent<E>,
    },
    /// This node is stopping or has stopped.
    Stopped(Unsent<E>),
    /// The event was accepted but not acknowledged, because the peer is gone. The peer may have handled it.
    ///
    /// Only [`SendEvent::delivered`] returns this error.
    Undeliverable {
        /// The receiver.
        to: NodeId,
        /// The reason why delivery failed.
        why: Undeliverable,
    },
    /// The event was accepted, but this node stopped before the peer acknowledged it.
    Unacknowledged {
        /// The receiver.
        to: NodeId,
    },
}

impl<E> SendError<E> {
    fn new(refused: Refused, to: NodeId, event: E) -> SendError<E> {
        let event = Unsent::new(event);
        match refused {
            Refused::NotMember => SendError::NotMember { to, event },
            Refused::TooLarge { len, max } => SendError::TooLarge { len, max, event },
            Refused::Encode(source) => SendError::Encode { source, event },
            Refused::Name(name) => SendError::Name { name, event },
            Refused::Stopped => SendError::Stopped(event),
            Refused::Full | Refused::Wait | Refused::StorageFull | Refused::NoData => {
                SendError::Full { to, event }
            }
        }
    }

    /// Returns the event, or `None` if it had already been accepted for delivery.
    pub fn into_event(self) -> Option<E> {
        match self {
            SendError::Full { event, .. }
            | SendError::NotMember { event, .. }
            | SendError::TooLarge { event, .. }
            | SendError::Encode { event, .. }
            | SendError::Name { event, .. }
            | SendError::Stopped(event) => Some(event.into_inner()),
            SendError::Undeliverable { .. } | SendError::Unacknowledged { .. } => None,
        }
    }

    /// Always returns `false`, because `send` has no timeout.
    pub fn is_timeout(&self) -> bool {
        false
    }

    /// Returns `true` if retrying the same call may succeed.
    pub fn is_retryable(&self) -> bool {
        matches!(self, SendError::Full { .. } | SendError::NotMember { .. })
    }

    /// Returns the peer that the error relates to, if any.
    pub fn peer(&self) -> Option<NodeId> {
        match self {
            SendError::Full { to, .. }
            | SendError::NotMember { to, .. }
            | SendError::Undeliverable { to, .. }
            | SendError::Unacknowledged { to } => Some(*to),
            _ => None,
        }
    }
}

impl<E> fmt::Display for SendError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SendError::Full { to, .. } => error::full(f, format_args!("the buffer for node {to}")),
            SendError::NotMember { to, .. } => not_member(f, *to),
            SendError::TooLarge { len, max, .. } => error::too_large(f, *len, *max),
            SendError::Encode { source, .. } => error::encode(f, source),
            SendError::Name { name, .. } => error::bad_name(f, name),
            SendError::Stopped(_) => f.write_str(error::STOPPED),
            SendError::Undeliverable { to, why } => {
                write!(
                    f,
                    "the event was not acknowledged by node {to}, which may have handled it: {}",
                    rejected::reason(*why)
                )
            }
            SendError::Unacknowledged { to } => {
                write!(
                    f,
                    "this node stopped before node {to} acknowledged the event; node {to} may have handled \
                     it"
                )
            }
        }
    }
}

/// Implemented by hand, so that `E` does not have to implement `Debug`.
impl<E> fmt::Debug for SendError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SendError({self})")
    }
}

impl<E> StdError for SendError<E> {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match self {
            SendError::Encode { source, .. } => error::cause(source),
            _ => None,
        }
    }
}

pub(crate) fn not_member(f: &mut fmt::Formatter<'_>, to: NodeId) -> fmt::Result {
    write!(f, "no live member has the id {to}: choose one from `view()`")
}

/// The future returned by [`Cluster::send`](crate::Cluster::send).
#[must_use = "nothing is sent until this is awaited"]
#[derive(Debug)]
pub struct SendEvent<'a, E> {
    event: Unaccepted<'a, E>,
    to: NodeId,
}

impl<'a, E: Event> SendEvent<'a, E> {
    pub(crate) fn new(core: &'a Core, to: NodeId, event: E) -> SendEvent<'a, E> {
        SendEvent { event: Unaccepted::new(core, event), to }
    }

    /// Also waits until the peer has acknowledged receipt of the event.
    ///
    /// An acknowledgement does not mean that the handler has run, or even that the peer has a handler for
    /// this event. Use a request to find that out. Do not await this inside a handler that the peer is
    /// waiting for.
    ///
    /// # Errors
    ///
    /// In addition to the errors of `send`, returns [`SendError::Undeliverable`] if the peer is gone, and
    /// [`SendError::Unacknowledged`] if this node stops first. In both cases the peer may have handled the
    /// event.
    ///
    /// # Cancel safety
    ///
    /// This method is not cancel safe. Once the future has been polled, the event may be delivered even if
    /// the future is dropped.
    pub fn delivered(self) -> Delivered<'a, E> {
        Delivered { send: self, receipt: None }
    }

    fn poll_accepted(&mut self, kind: CallKind, cx: &Context<'_>) -> Poll<Result<(), SendError<E>>> {
        let to = self.to;
        let accept = |core: &Core, event: &E, caller: Caller<'_>| {
            core.call(to, &AnyEvent::new(event), &mut Some(kind), caller)
        };
        let result = ready!(self.event.poll(cx, accept));
        let event = self.event.take();
        Poll::Ready(result.map_err(|refused| SendError::new(refused, to, event)))
    }
}

impl<E: Event> Future for SendEvent<'_, E> {
    type Output = Result<(), SendError<E>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.poll_accepted(CallKind::Send(None), cx)
    }
}

/// The future returned by [`SendEvent::delivered`].
#[must_use = "nothing is sent until this is awaited"]
#[derive(Debug)]
pub struct Delivered<'a, E> {
    send: SendEvent<'a, E>,
    receipt: Option<Receiver<Receipt>>,
}

impl<E: Event> Future for Delivered<'_, E> {
    type Output = Result<(), SendError<E>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        if this.receipt.is_none() {
            let (tx, rx) = oneshot();
            ready!(this.send.poll_accepted(CallKind::Send(Some(tx)), cx))?;
            this.receipt = Some(rx);
        }
        let to = this.send.to;
        let receipt = this.receipt.as_mut().expect("`receipt` was set above");
        this.send.event.core().driver.release(); // flush now: the caller may block its thread while it waits
        Poll::Ready(match ready!(receipt.poll_unpin(cx)) {
            Some(Ok(())) => Ok(()),
            Some(Err(why)) => Err(SendError::Undeliverable { to, why }),
            None => Err(SendError::Unacknowledged { to }),
        })
    }
}

/// Sends an event from a handler, hook or closure, without waiting for capacity.
pub(crate) fn send_now<E: Event>(core: &Core, to: NodeId, event: E) -> Result<(), SendError<E>> {
    let result = core.call(to, &AnyEvent::new(&event), &mut Some(CallKind::Send(None)), Caller::Turn);
    result.map_err(|refused| SendError::new(refused, to, event))
}
