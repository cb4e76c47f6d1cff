//! Handlers that a library compiles once, although its node type is generic.
//!
//! `#[devts::node]` on a generic type makes every handler generic, so each program compiles the codecs of all
//! its events again. The handlers here take a state `S` and a context `C` that do not depend on the node
//! type. Only the loop that calls them is compiled for each node type.

use crate::api::channel::{Channel, ChannelError};
use crate::api::context::Context;
use crate::api::event_reader::EventReader;
use crate::api::events::{Entry, Events, Runner};
use crate::api::node::{IntoReply, Node};
use crate::api::outcome::{Failure, reject, settle};
use crate::api::reply::{Deferred, Reply};
use crate::api::send::{self, SendError};
use crate::api::turn::{BoxTurn, Turn};
use crate::message::definitions::EventType;
use crate::message::event::{Event, Older};
use crate::node_core::Core;
use devts_proto::NodeId;
use serde::{Serialize, de::DeserializeOwned};
use std::fmt;
use std::sync::Arc;

/// The methods of a [`Context`] that are generic over a message, without the type of the node.
pub struct UntypedContext<'a> {
    turn: &'a mut Turn,
    core: &'a Arc<Core>,
}

impl UntypedContext<'_> {
    /// See [`Context::send`].
    pub fn send<E: Event>(self, to: NodeId, event: E) -> Result<(), SendError<E>> {
        send::send_now(self.core, to, event)
    }

    /// See [`Context::defer`].
    pub fn defer<R: Serialize>(self) -> (Reply<R>, Deferred<R>) {
        self.turn.defer()
    }

    /// See [`Context::accept`].
    pub fn accept<Up: DeserializeOwned, Down: Serialize>(self) -> Result<Channel<Down, Up>, ChannelError> {
        Channel::accept(self.turn)
    }
}

impl fmt::Debug for UntypedContext<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "UntypedContext {{ from: {} }}", self.turn.from)
    }
}

/// A [`Context`], or a trait object that erases its node type.
pub trait AnyContext {
    /// Returns the part of the context that does not depend on the node type.
    fn untyped(&mut self) -> UntypedContext<'_>;
}

impl<N> AnyContext for Context<N> {
    fn untyped(&mut self) -> UntypedContext<'_> {
        let (turn, core) = self.turn_and_core();
        UntypedContext { turn, core }
    }
}

/// Handles the next event of the turn, and returns a failure that is left for the `rejected` hook. Returns
/// `None` if the turn has no more events.
type Step<S, C> = Box<dyn Fn(&mut S, &mut C) -> Option<Result<(), Failure>> + Send + Sync>;

/// Projects the node and its context to the state and the context that the handlers take.
type Split<N, S, C> = for<'a> fn(&'a mut N, &'a mut Context<N>) -> (&'a mut S, &'a mut C);

/// A table of synchronous handlers, which any node that contains an `S` can register.
pub struct Precompiled<S, C: ?Sized> {
    handlers: Vec<(EventType, Step<S, C>)>,
}

impl<S, C: ?Sized> Default for Precompiled<S, C> {
    fn default() -> Self {
        Precompiled { handlers: Vec::new() }
    }
}

impl<S: 'static, C: AnyContext + ?Sized + 'static> Precompiled<S, C> {
    /// Adds the handler of `E`.
    ///
    /// # Panics
    ///
    /// Panics if `E` accepts older versions, which this table does not support.
    pub fn on<E: Event, T: IntoReply<E::Reply>>(
        &mut self,
        handler: impl Fn(&mut S, E, &mut C) -> T + Send + Sync + 'static,
    ) {
        E::older(&mut NoOlderVersions);
        let step = move |state: &mut S, cx: &mut C| {
            let UntypedContext { turn, core } = cx.untyped();
            let event = turn.next(core, EventReader::next::<E>)?;
            core.turn_counter.beat();
            let result = match event {
                Ok(event) => handler(state, event, cx).into_reply().map_err(Failure::Handler),
                Err(error) => Err(Failure::Decode(error)),
            };
            let UntypedContext { turn, core } = cx.untyped();
            Some(settle(result, turn, core))
        };
        self.handlers.push((EventType::of::<E>(), Box::new(step)));
    }

    /// Adds all handlers to the table of a node.
    pub fn register<N: Node>(self, events: &mut Events<N>, split: Split<N, S, C>) {
        for (ty, step) in self.handlers {
            events.add(Entry::of(ty), Box::new(StepRunner { name: ty.name, step, split }));
        }
    }
}

impl<S, C: ?Sized> fmt::Debug for Precompiled<S, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.handlers.iter().map(|(ty, _)| ty.name)).finish()
    }
}

struct NoOlderVersions;

impl<E: Event> Older<E> for NoOlderVersions {
    fn version<O: Event<Reply = E::Reply>>(&mut self)
    where
        E: From<O>,
    {
        panic!("a precompiled handler cannot accept version {} of `{}`", O::VERSION, E::NAME);
    }
}

struct StepRunner<N, S, C: ?Sized> {
    name: &'static str,
    step: Step<S, C>,
    split: Split<N, S, C>,
}

impl<N: Node, S, C: ?Sized> Runner<N> for StepRunner<N, S, C> {
    fn run<'a>(&'a self, node: &'a mut N, cx: &'a mut Context<N>) -> BoxTurn<'a> {
        let step = |node: &mut N, cx: &mut Context<N>| {
            let (state, cx) = (self.split)(node, cx);
            (self.step)(state, cx)
        };
        Box::pin(async move {
            while let Some(result) = step(node, cx) {
                if let Err(failure) = result {
                    reject(node, cx, self.name.into(), failure).await;
                }
                if cx.must_yield() {
                    return;
                }
            }
        })
    }
}
