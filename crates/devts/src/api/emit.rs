//! The future and the errors of `emit`, which broadcasts an event to all other nodes.

use crate::api::everywhere::future::Everywhere;
use crate::api::unaccepted::Unaccepted;
use crate::error;
use crate::message::event::Event;
use crate::node_core::Core;
use crate::queues::outbox::{Caller, Refused};
use devts_codec::encode::CodecError;
use std::error::Error as StdError;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

/// An event that an error gives back to the caller, because it was not accepted or not confirmed.
///
/// The wrapper is `Sync` even if the event is not, so that the error can always be propagated with `?`.
pub struct Unsent<E>(Mutex<E>);

impl<E> Unsent<E> {
    pub(crate) fn new(event: E) -> Unsent<E> {
        Unsent(Mutex::new(event))
    }

    /// Returns the event.
    pub fn into_inner(self) -> E {
        self.0.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<E> fmt::Debug for Unsent<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Unsent")
    }
}

/// An error from [`Cluster::emit`](crate::Cluster::emit). Every variant gives the event back.
#[non_exhaustive]
pub enum EmitError<E> {
    /// The outgoing buffer is full. Only returned inside a handler, hook or closure; other callers wait for
    /// capacity.
    Full(Unsent<E>),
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
    /// The node persists its state (see [`Builder::data`](crate::Builder::data)), and its disk is full.
    StorageFull(Unsent<E>),
    /// The node is [waiting for its data](crate::Builder::bootstrap), and has not got it within the join
    /// timeout.
    NoData(Unsent<E>),
    /// The node is stopping or has stopped.
    Stopped(Unsent<E>),
    /// The event was accepted, but the node stopped before the fsync was confirmed (see
    /// [`Builder::data`](crate::Builder::data)).
    ///
    /// If the event did reach the disk, it is delivered after the next start. Emit it again only if its
    /// handlers are idempotent.
    Unacknowledged(Unsent<E>),
}

impl<E> EmitError<E> {
    pub(crate) fn new(refused: Refused, event: E) -> EmitError<E> {
        let event = Unsent::new(event);
        match refused {
            Refused::TooLarge { len, max } => EmitError::TooLarge { len, max, event },
            Refused::Encode(source) => EmitError::Encode { source, event },
            Refused::Name(name) => EmitError::Name { name, event },
            Refused::Stopped => EmitError::Stopped(event),
            Refused::StorageFull => EmitError::StorageFull(event),
            Refused::NoData => EmitError::NoData(event),
            Refused::Full | Refused::Wait | Refused::NotMember => EmitError::Full(event),
        }
    }

    /// Returns the event.
    pub fn into_event(self) -> E {
        match self {
            EmitError::Full(event)
            | EmitError::TooLarge { event, .. }
            | EmitError::Encode { event, .. }
            | EmitError::Name { event, .. }
            | EmitError::StorageFull(event)
            | EmitError::NoData(event)
            | EmitError::Stopped(event)
            | EmitError::Unacknowledged(event) => event.into_inner(),
        }
    }

    /// Converts the event that the error gives back, and keeps the reason.
    pub fn map<T>(self, convert: impl FnOnce(E) -> T) -> EmitError<T> {
        let convert = |event: Unsent<E>| Unsent::new(convert(event.into_inner()));
        match self {
            EmitError::Full(event) => EmitError::Full(convert(event)),
            EmitError::TooLarge { len, max, event } => {
                EmitError::TooLarge { len, max, event: convert(event) }
            }
            EmitError::Encode { source, event } => EmitError::Encode { source, event: convert(event) },
            EmitError::Name { name, event } => EmitError::Name { name, event: convert(event) },
            EmitError::StorageFull(event) => EmitError::StorageFull(convert(event)),
            EmitError::NoData(event) => EmitError::NoData(convert(event)),
            EmitError::Stopped(event) => EmitError::Stopped(convert(event)),
            EmitError::Unacknowledged(event) => EmitError::Unacknowledged(convert(event)),
        }
    }

    /// Always returns `false`, because `emit` has no timeout.
    pub fn is_timeout(&self) -> bool {
        false
    }

    /// Returns `true` if retrying the same call may succeed.
    pub fn is_retryable(&self) -> bool {
        matches!(self, EmitError::Full(_) | EmitError::StorageFull(_) | EmitError::NoData(_))
    }

    /// Always returns `None`, because a broadcast has no single receiver.
    pub fn peer(&self) -> Option<devts_proto::NodeId> {
        None
    }
}

impl<E> fmt::Display for EmitError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EmitError::Full(_) => error::full(f, "the buffer for emitted events"),
            EmitError::TooLarge { len, max, .. } => error::too_large(f, *len, *max),
            EmitError::Encode { source, .. } => error::encode(f, source),
            EmitError::Name { name, .. } => error::bad_name(f, name),
            EmitError::StorageFull(_) => {
                f.write_str("the disk of this node is full: free up space for its data directory")
            }
            EmitError::NoData(_) => f.write_str(error::NO_DATA),
            EmitError::Stopped(_) => f.write_str(error::STOPPED),
            EmitError::Unacknowledged(_) => f.write_str(error::UNSYNCED),
        }
    }
}

/// Implemented by hand, so that `E` does not have to implement `Debug`.
impl<E> fmt::Debug for EmitError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EmitError({self})")
    }
}

impl<E> StdError for EmitError<E> {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match self {
            EmitError::Encode { source, .. } => error::cause(source),
            _ => None,
        }
    }
}

/// The future returned by [`Cluster::emit`](crate::Cluster::emit).
#[must_use = "nothing is emitted until this is awaited"]
pub struct Emit<'a, E> {
    core: &'a Arc<Core>,
    event: Unaccepted<'a, E>,
    to_self: bool,
    /// Completes once the accepted event has been persisted.
    synced: Option<Synced<'a>>,
}

type Synced<'a> = Pin<Box<dyn Future<Output = bool> + Send + 'a>>;

/// The future never pins the event, which it moves out on completion.
impl<E> Unpin for Emit<'_, E> {}

impl<'a, E: Event> Emit<'a, E> {
    pub(crate) fn new(core: &'a Arc<Core>, event: E) -> Emit<'a, E> {
        Emit { core, event: Unaccepted::new(core, event), to_self: false, synced: None }
    }

    /// Also delivers the event to this node. The node handles its own events in the order in which it emitted
    /// them.
    pub fn include_self(mut self) -> Emit<'a, E> {
        self.to_self = true;
        self
    }

    /// Waits until the event is durable on this node, and every ready member of this node's
    /// [kind](crate::Cluster::kind) has applied it: its handler has succeeded, or it has restored a snapshot
    /// that contains the event.
    ///
    /// This normally takes one round trip, which concurrent calls share. A member that leaves, fails or
    /// [steps aside](crate::Member::ready) in the meantime is no longer waited for. The instance of a member
    /// that has stepped aside fails [`Process::can_serve`](crate::Process::can_serve) until that member has
    /// handled the event, or has reported it as a [gap](crate::Node::gap) that no reachable member fills. In
    /// a handler, use [`Context::emit_everywhere`](crate::Context::emit_everywhere).
    ///
    /// # Errors
    ///
    /// The future returns [`EverywhereError::Unconfirmed`](crate::errors::EverywhereError::Unconfirmed) with
    /// the members that could not apply the event, or did not confirm it within the
    /// [time limit](Everywhere::timeout). After any other error, the event was not emitted.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped after its first poll, the event may have been emitted, and is then replicated
    /// as usual.
    ///
    /// # Panics
    ///
    /// Panics if this future has already emitted its event.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[derive(serde::Serialize, serde::Deserialize, devts::Event)]
    /// # #[event("tick")]
    /// # struct Tick(u32);
    /// # struct Clock { ticks: u32 }
    /// # #[devts::node("clock")]
    /// # impl devts::Node for Clock { #[on] fn tick(&mut self, Tick(by): Tick) { self.ticks += by; } }
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Clock { ticks: 0 }).await?;
    /// node.emit(Tick(1)).include_self().everywhere().await?;
    /// assert_eq!(node.with(|clock, _| clock.ticks).await?, 1);
    /// # Ok(node.stop().await?) }) }
    /// ```
    pub fn everywhere(self) -> Everywhere<'a, E> {
        assert!(self.synced.is_none(), "`everywhere` must be called before the future is polled");
        Everywhere::new(self.core, self.event, self.to_self)
    }
}

impl<E: Event> Future for Emit<'_, E> {
    type Output = Result<(), EmitError<E>>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        if this.synced.is_none() {
            let to_self = this.to_self;
            let accept = |core: &Core, event: &E, caller: Caller<'_>| core.emit(event, to_self, caller);
            if let Err(refused) = ready!(this.event.poll(cx, accept)) {
                return Poll::Ready(Err(EmitError::new(refused, this.event.take())));
            }
            let core = this.event.core();
            // A handler must not wait for the fsync, because the journal holds back its events until it
            // returns.
            if core.log.is_none() || core.in_turn() {
                drop(this.event.take());
                return Poll::Ready(Ok(()));
            }
            this.synced = Some(Box::pin(core.synced()));
        }
        let synced = ready!(this.synced.as_mut().expect("`synced` was set above").as_mut().poll(cx));
        let event = this.event.take();
        Poll::Ready(if synced { Ok(()) } else { Err(EmitError::Unacknowledged(Unsent::new(event))) })
    }
}

impl<E> fmt::Debug for Emit<'_, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Emit")
    }
}

/// Emits an event from a handler, hook or closure, without waiting for capacity.
pub(crate) fn emit_now<E: Event>(core: &Core, event: E) -> Result<(), EmitError<E>> {
    core.emit(&event, false, Caller::Turn).map_err(|refused| EmitError::new(refused, event))
}
