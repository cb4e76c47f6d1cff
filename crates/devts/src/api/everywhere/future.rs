//! [`Everywhere`], which emits an event from a task and then waits for its [`Confirmation`].

use super::confirmation::{Confirmation, DEFAULT_TIMEOUT};
use super::error::EverywhereError;
use crate::api::cluster::Cluster;
use crate::api::emit::{EmitError, Unsent};
use crate::api::unaccepted::Unaccepted;
use crate::message::event::Event;
use crate::node_core::Core;
use crate::node_core::outgoing::AnyEvent;
use crate::queues::outbox::Caller;
use devts_proto::claim::GUEST;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// The future returned by [`Emit::everywhere`](crate::operations::Emit::everywhere).
#[must_use = "nothing is emitted until this is awaited"]
pub struct Everywhere<'a, E> {
    core: &'a Arc<Core>,
    event: Unaccepted<'a, E>,
    to_self: bool,
    timeout: Duration,
    /// Set once the event has been emitted.
    confirmation: Option<Confirmation>,
}

/// The future never pins the event.
impl<E> Unpin for Everywhere<'_, E> {}

impl<'a, E: Event> Everywhere<'a, E> {
    pub(crate) fn new(core: &'a Arc<Core>, event: Unaccepted<'a, E>, to_self: bool) -> Everywhere<'a, E> {
        Everywhere { core, event, to_self, timeout: DEFAULT_TIMEOUT, confirmation: None }
    }

    /// Also delivers the event to this node, and waits for this node's handler too.
    pub fn include_self(mut self) -> Everywhere<'a, E> {
        self.to_self = true;
        self
    }

    /// Sets the time limit, which counts from the moment at which the outgoing buffer accepts the event. The
    /// default is 10 s.
    pub fn timeout(mut self, timeout: Duration) -> Everywhere<'a, E> {
        self.timeout = timeout;
        self
    }

    fn poll_emit(&mut self, cx: &Context<'_>) -> Poll<Result<Confirmation, EverywhereError<E>>> {
        if self.core.in_turn() {
            return Poll::Ready(Err(EverywhereError::InTurn(Unsent::new(self.event.take()))));
        }
        if self.core.kind == GUEST {
            return Poll::Ready(Err(EverywhereError::Guest(Unsent::new(self.event.take()))));
        }
        let to_self = self.to_self;
        let mut emitted = None;
        let accept = |core: &Core, event: &E, caller: Caller<'_>| {
            core.emit_numbered(&AnyEvent::new(event), to_self, caller).map(|event| emitted = event)
        };
        let accepted = ready!(self.event.poll(cx, accept));
        let event = self.event.take();
        accepted.map_err(|refused| EverywhereError::Emit(EmitError::new(refused, event)))?;
        let cluster = Cluster { core: self.core.clone() };
        Poll::Ready(Ok(Confirmation::start(cluster, emitted, to_self).timeout(self.timeout)))
    }
}

impl<E: Event> Future for Everywhere<'_, E> {
    type Output = Result<(), EverywhereError<E>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if self.confirmation.is_none() {
            self.confirmation = Some(ready!(self.poll_emit(cx))?);
        }
        let confirmation = self.confirmation.as_mut().expect("`confirmation` was set above");
        Pin::new(confirmation).poll(cx).map_err(EverywhereError::Unconfirmed)
    }
}

impl<E> fmt::Debug for Everywhere<'_, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Everywhere")
    }
}
