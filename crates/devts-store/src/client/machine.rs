//! Commands and reads of the state machine.

use super::Client;
use crate::error::{StoreError, invalid};
use crate::machine::callers::inbox::{Outcome, Request};
use crate::machine::erased::AnyMachine;
use crate::machine::events::feeds::Feeds;
use crate::machine::loan::Unavailable;
use crate::machine::observers::{Observer, Scope};
use crate::machine::running::read_state;
use crate::server::Server;
use crate::server::reads::read::Freshness::{Any, Linearizable, Monotonic};
use crate::support::logging::warn_throttled;
use bytes::Bytes;
use devts::__private::{ErasedFuture, as_turn, yield_to_runtime};
use devts::Feed;
use devts::toolkit::{FeedSender, extension};
use futures_channel::oneshot;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

/// The number of values that are buffered for a slow observer.
const OBSERVER_BUFFER: usize = 16;

/// Sends the distinct values that a closure derives from the state.
struct Projection<T, F> {
    closure: F,
    /// `None` after a restore, until the restored state has been observed.
    last: Option<T>,
    values: FeedSender<T>,
}

impl<T, F> Observer for Projection<T, F>
where
    T: Clone + PartialEq + Send + 'static,
    F: Fn(&dyn AnyMachine) -> T + Send,
{
    fn observe(&mut self, state: &dyn AnyMachine) {
        let new = (self.closure)(state);
        if self.last.as_ref() != Some(&new) {
            self.values.send(new.clone());
            self.last = Some(new);
        }
    }

    fn on_history_replaced(&mut self) {
        if self.last.take().is_some() {
            self.values.skip(1);
        }
    }

    fn is_subscribed(&self) -> bool {
        self.values.subscribers() > 0
    }
}

impl Client {
    /// Queues a command of the machine `name`, which fixes its place among the commands of this node. The
    /// future completes once this node has applied the command.
    pub(crate) fn submit(
        &self,
        name: &str,
        max_bytes: usize,
        encoded: Result<Bytes, String>,
        makes_room: bool,
    ) -> Result<impl Future<Output = Outcome> + use<>, StoreError> {
        let command = self.check_command(name, max_bytes, encoded)?;
        self.node.check_can_wait()?;
        let timeout = self.call_timeout;
        let deadline = self.node.now() + timeout;
        let (reply, outcome) = oneshot::channel();
        let request = Request {
            command,
            makes_room,
            priority: self.priority,
            issuer: self.issuer,
            timeout,
            deadline,
            reply,
        };
        if let Some(arrivals) = self.commands.push(request) {
            // The turn serves all callers that follow, so it does not belong to the trace of this one.
            devts::traces::untraced(|| self.node.post(|server, cx| server.on_arrivals(arrivals, cx)));
        }
        Ok(outcome.map(|outcome| outcome.unwrap_or(Err(StoreError::Stopped))))
    }

    fn check_command(
        &self,
        name: &str,
        max_bytes: usize,
        encoded: Result<Bytes, String>,
    ) -> Result<Bytes, StoreError> {
        match encoded {
            Ok(command) if command.len() <= max_bytes => Ok(command),
            Ok(command) => {
                let text = format!(
                    "refused a command of `{name}` that has {} bytes once it is encoded, instead of at most \
                     {max_bytes}",
                    command.len()
                );
                warn_throttled(self.node(), "large command", text);
                let is_default = max_bytes == 1 << 20;
                Err(if is_default { invalid::COMMAND_ABOVE_DEFAULT } else { invalid::COMMAND_ABOVE_MAXIMUM })
            }
            Err(error) => {
                let text = format!("cannot encode a command of `{name}`: {error}");
                warn_throttled(self.node(), "command", text);
                Err(invalid::UNENCODABLE_COMMAND)
            }
        }
    }

    pub(crate) fn time(&self) -> BoxFuture<'_, Result<Duration, StoreError>> {
        Box::pin(async { Ok(self.node().with(|server, cx| server.time(cx)).await?) })
    }

    /// Returns the id of the store, once this node has a replica of it.
    #[inline(never)]
    pub(crate) fn store_id(&self) -> ErasedFuture<'_, Result<u64, StoreError>> {
        ErasedFuture::new(async move {
            self.clone()
                .urgent()
                .read_replica(Any, |server| server.store_id())
                .await?
                .ok_or(StoreError::NoMajority)
        })
    }

    /// Returns the id of this node's disk, once it has a replica. That of a blank disk can still change.
    #[inline(never)]
    pub(crate) fn disk_id(&self) -> ErasedFuture<'_, Result<u64, StoreError>> {
        ErasedFuture::new(
            async move { self.clone().urgent().read_replica(Any, |server| server.disk_id()).await },
        )
    }

    pub(crate) fn feeds(&self) -> Arc<Feeds> {
        extension(&self.node)
    }

    /// Performs a linearizable read of the state.
    pub(crate) async fn read<T, F>(&self, read: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&dyn AnyMachine) -> T + Send + 'static,
    {
        self.read_replica(Linearizable, |server| server.machine().read(read)).await?
    }

    /// Reads the local state, which may be stale.
    pub(crate) async fn read_local<T, F>(&self, read: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&dyn AnyMachine) -> T + Send + 'static,
    {
        let started = self.begin_read()?;
        let unavailable = match self.lent_state.try_borrow(started) {
            // The node may wait for this closure, so the closure must not wait for the node.
            Ok(state) => return as_turn(&self.node, || read_state(state.get(), read)),
            Err(unavailable) => unavailable,
        };
        if matches!(unavailable, Unavailable::UsedUp) {
            // Tokio would otherwise let dozens of loans pass before it polls its timers and sockets.
            yield_to_runtime(&self.node).await;
        }
        let result = self.queue_read(Monotonic, started, |server| server.machine().read(read));
        result.await.unwrap_or(Err(StoreError::Stopped))?
    }

    /// Streams the distinct values of a projection of the local state.
    pub(crate) async fn observe<T, F>(&self, scope: Scope, closure: F) -> Result<Feed<T>, StoreError>
    where
        T: Clone + PartialEq + Send + 'static,
        F: Fn(&dyn AnyMachine) -> T + Send + 'static,
    {
        let node = self.node().clone();
        let observe = move |server: &mut Server| {
            let values = FeedSender::new(OBSERVER_BUFFER);
            let feed = values.subscribe(&node);
            let last = server.machine().read(|state| {
                let first = closure(state);
                values.send(first.clone());
                first
            })?;
            server.machine().add_observer(scope, Box::new(Projection { closure, last: Some(last), values }));
            Ok(feed)
        };
        self.read_replica(Monotonic, observe).await?
    }
}
