//! `send`: one event to one node, and its errors.

use crate::api::emit::Unsent;
use crate::api::unaccepted::Unaccepted;
use crate::encode::CodecError;
use crate::error;
use crate::message::rejected;
use crate::node_core::Core;
use crate::node_core::outgoing::AnyEvent;
use crate::queues::command::{CallKind, Receipt};
use crate::queues::outbox::{Caller, Refused};
use crate::sync::oneshot::{Receiver, oneshot};
use crate::{Event, Undeliverable};
use devts_proto::NodeId;
use futures_util::FutureExt;
use std::error::Error as StdError;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// Why an event was not sent.
#[non_exhaustive]
pub enum SendError<E> {
    /// The outgoing buffer for this peer is full. Only turns get this error; other callers wait.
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
    /// The event is longer than the limit.
    TooLarge {
        /// Its encoded length.
        len: usize,
        /// `Config::engine.max_message`.
        max: usize,
        /// The event.
        event: Unsent<E>,
    },
    /// The event's `Serialize` failed.
    Encode {
        /// The error of `Serialize`.
        source: CodecError,
        /// The event.
        event: Unsent<E>,
    },
    /// The event's `NAME` is not a valid wire name.
    Name {
        /// The name.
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
        /// Why it cannot be delivered.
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
            Refused::Full | Refused::Wait | Refused::StorageFull => SendError::Full { to, event },
        }
    }

    /// Returns the event, unless it had been accepted.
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

    /// Always `false`: sending has no timeout.
    pub fn is_timeout(&self) -> bool {
        false
    }

    /// Whether the same call may succeed later.
    pub fn is_retryable(&self) -> bool {
        matches!(self, SendError::Full { .. } | SendError::NotMember { .. })
    }

    /// The receiver, if the error concerns it.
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

/// Does not need `E: Debug`.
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

/// The future of [`crate::Cluster::send`].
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

    /// Waits until the peer has acknowledged the event. Its handler then runs, or has run, if it has one for this version: only a request tells
    /// whether it has.
    ///
    /// Do not await this in a turn if the peer waits for the end of that turn.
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

/// The future of [`SendEvent::delivered`].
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
        let receipt = this.receipt.as_mut().expect("it is set above");
        this.send.event.core().driver.release(); // the caller may block its thread until the receipt comes
        Poll::Ready(match ready!(receipt.poll_unpin(cx)) {
            Some(Ok(())) => Ok(()),
            Some(Err(why)) => Err(SendError::Undeliverable { to, why }),
            None => Err(SendError::Unacknowledged { to }),
        })
    }
}

/// Sends from a turn, without waiting.
pub(crate) fn now<E: Event>(core: &Core, to: NodeId, event: E) -> Result<(), SendError<E>> {
    let result = core.call(to, &AnyEvent::new(&event), &mut Some(CallKind::Send(None)), Caller::Turn);
    result.map_err(|refused| SendError::new(refused, to, event))
}
