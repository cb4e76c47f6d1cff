//! The server's access to its node, without the type of the state machine.
//!
//! `Context<Store<M>>` and `NodeHandle<Store<M>>` would make every function that uses them generic. [`Cx`]
//! and [`Handle`] offer the same operations through trait objects, at the cost of boxing closures and their
//! results. Both dereference to the [`Cluster`].

use super::Server;
use devts::__private::AnyContext;
use devts::errors::{SendError, TurnError};
use devts::{Cluster, Event, NodeId};
use futures_util::future::BoxFuture;
use std::any::Any;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

/// The context of a turn.
pub(crate) type Cx = dyn ErasedContext;
/// A turn that runs once.
pub(crate) type Callback<R> = Box<dyn FnOnce(&mut Server, &mut Cx) -> R + Send>;
/// A turn that runs at an interval.
pub(crate) type Periodic = Box<dyn FnMut(&mut Server, &mut Cx) + Send>;
/// The result of a boxed closure.
pub(crate) type AnyValue = Box<dyn Any + Send>;

/// The object-safe counterparts of the methods of [`devts::Context`].
pub(crate) trait ErasedContext: AnyContext + Deref<Target = Cluster> + Send {
    fn from(&self) -> NodeId;
    fn random(&mut self) -> u64;
    fn handle(&self) -> Handle;
    fn every(&self, period: Duration, turn: Periodic);
    fn then_boxed(&self, future: BoxFuture<'static, Callback<()>>);
    fn unblock_boxed(&self, work: Box<dyn FnOnce() -> AnyValue + Send>) -> BoxFuture<'static, AnyValue>;
}

impl Cx {
    /// Sends an event to one peer, without waiting for it.
    pub(crate) fn send<E: Event>(&mut self, to: NodeId, event: E) -> Result<(), SendError<E>> {
        self.untyped().send(to, event)
    }

    /// Awaits `future` in a task, then runs `turn` with its output.
    pub(crate) fn then<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
        turn: impl FnOnce(&mut Server, &mut Cx, T) + Send + 'static,
    ) {
        self.then_boxed(Box::pin(async move {
            let output = future.await;
            let turn: Callback<()> = Box::new(move |server, cx| turn(server, cx, output));
            turn
        }));
    }

    /// Runs blocking work on a thread of the runtime.
    pub(crate) fn unblock<T, F>(&self, work: F) -> impl Future<Output = T> + Send + use<T, F>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let done = self.unblock_boxed(Box::new(move || Box::new(work())));
        async move { downcast(done.await) }
    }
}

/// The object-safe counterparts of the ways to run a turn through a [`devts::NodeHandle`].
pub(crate) trait ErasedHandle: Deref<Target = Cluster> + Send + Sync {
    fn with_boxed(&self, turn: Callback<AnyValue>) -> BoxFuture<'static, Result<AnyValue, TurnError>>;
    fn check_can_wait(&self) -> Result<(), TurnError>;
    fn post(&self, turn: Callback<()>);
}

/// A handle to the node, for use from tasks.
#[derive(Clone)]
pub(crate) struct Handle(Arc<dyn ErasedHandle>);

impl Handle {
    pub(crate) fn new(handle: impl ErasedHandle + 'static) -> Handle {
        Handle(Arc::new(handle))
    }

    /// Runs a closure as a turn, and returns its result.
    pub(crate) fn with<R, F>(&self, turn: F) -> impl Future<Output = Result<R, TurnError>> + Send + use<R, F>
    where
        R: Send + 'static,
        F: FnOnce(&mut Server, &mut Cx) -> R + Send + 'static,
    {
        let done = self.0.with_boxed(Box::new(move |server, cx| Box::new(turn(server, cx))));
        async move { done.await.map(downcast) }
    }

    /// Fails if the node is stopping, or if waiting for it here would deadlock.
    pub(crate) fn check_can_wait(&self) -> Result<(), TurnError> {
        self.0.check_can_wait()
    }

    /// Queues a turn without waiting for it. It is dropped if the node stops first.
    pub(crate) fn post(&self, turn: impl FnOnce(&mut Server, &mut Cx) + Send + 'static) {
        self.0.post(Box::new(turn));
    }
}

impl Deref for Handle {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.0
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

fn downcast<T: 'static>(value: AnyValue) -> T {
    *value.downcast().expect("the closure returned this type")
}
