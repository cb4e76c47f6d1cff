//! Commands and reads of the state machine.

use super::{Client, RETRY};
use crate::error::StoreError;
use crate::machine::erased::{AnyMachine, AnyReply};
use crate::machine::observers::{Observer, Scope};
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::machine::admission::{Admission, Call};
use crate::server::machine::polling::confirm;
use crate::support::limits::VALUE_MAX;
use crate::support::logging::warn_throttled;
use crate::support::network::scale_timeout;
use bytes::Bytes;
use devts::Feed;
use devts::toolkit::FeedSender;
use futures_util::future::BoxFuture;
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::client::machine";

/// The number of values that are buffered for a slow observer.
const OBSERVER_BUFFER: usize = 16;
/// The timeout of one query that checks whether a peer can decode a command.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);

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
    /// Submits a command of the machine `name`, and waits until this node has applied it.
    pub(crate) fn apply(
        &self,
        name: &str,
        encoded: Result<Bytes, String>,
        makes_room: bool,
    ) -> BoxFuture<'_, Result<Box<dyn AnyReply>, StoreError>> {
        let deadline = self.node().now() + self.call_timeout;
        let command = self.check_command(name, encoded);
        Box::pin(async move {
            self.submit(Call { command: command?, makes_room, confirmed: Vec::new(), deadline }).await
        })
    }

    fn check_command(&self, name: &str, encoded: Result<Bytes, String>) -> Result<Bytes, StoreError> {
        match encoded {
            Ok(command) if command.len() <= VALUE_MAX => Ok(command),
            Ok(_) => Err(StoreError::Invalid { text: "the command exceeds the limit of 1 MiB" }),
            Err(error) => {
                let text = format!("cannot encode a command of `{name}`: {error}");
                warn_throttled(self.node(), LOG_TARGET, "command", text);
                Err(StoreError::Invalid { text: "the command cannot be encoded: see the node's log" })
            }
        }
    }

    /// Retries until the server admits the command, then waits for its reply.
    async fn submit(&self, mut call: Call) -> Result<Box<dyn AnyReply>, StoreError> {
        // Stop retrying after three quarters of the timeout. A command sent later would probably time out in
        // flight, which turns a definite failure into `Unknown`.
        let last = call.deadline - self.call_timeout / 4;
        loop {
            let attempt = call.clone();
            match self.node().with(move |server, cx| server.begin_call(attempt, cx)).await?? {
                Admission::Accepted { id, receiver, check } => {
                    let reply = receiver.await.unwrap_or(Err(StoreError::Stopped));
                    check.iter().for_each(|check| check.call_ended(id, reply.as_ref().err()));
                    let is_revoked = matches!(reply, Err(StoreError::Unresponsive { .. }));
                    if !is_revoked || self.node().now() >= last {
                        return reply;
                    }
                }
                Admission::Retry(error) if self.node().now() >= last => return Err(error),
                Admission::Retry(_) => self.node().sleep(RETRY).await,
                Admission::Unconfirmed { peers, permit: _permit } => {
                    let timeout = scale_timeout(self.node(), QUERY_TIMEOUT);
                    let commands = std::slice::from_ref(&call.command);
                    let outcome = confirm(self.node(), commands, peers, &mut call.confirmed, timeout).await;
                    let unresponsive = outcome.map_err(|node| StoreError::NotYet { node })?;
                    if unresponsive.is_empty() {
                        continue;
                    }
                    if self.node().now() >= last {
                        let error =
                            self.node().with(move |server, _| server.unresponsive_error(&unresponsive));
                        return Err(error.await?);
                    }
                    self.node().sleep(RETRY).await;
                }
            }
        }
    }

    pub(crate) fn time(&self) -> BoxFuture<'_, Result<Duration, StoreError>> {
        Box::pin(async { Ok(self.node().with(|server, cx| server.time(cx)).await?) })
    }

    /// Returns the id of the store, once this node has a replica of it.
    pub(crate) async fn store_id(&self) -> Result<u64, StoreError> {
        let deadline = self.node().now() + self.call_timeout;
        self.read_at(1, deadline, |server| server.store_id()).await?.ok_or(StoreError::NoMajority)
    }

    /// Performs a linearizable read of the state.
    pub(crate) async fn read<T, F>(&self, read: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&dyn AnyMachine) -> T + Send + 'static,
    {
        let highest_seen = self
            .node()
            .with(|server, _| server.machine().verifier().map(|check| check.highest_seen()))
            .await?;
        let read = move |server: &mut Server| {
            let applied = server.applied();
            if let (Some(check), Some(highest_seen)) = (server.machine().verifier(), highest_seen) {
                check.read(highest_seen, applied);
            }
            server.machine().read(read)
        };
        self.read_linearizable(read).await?
    }

    /// Reads the local state, which may be stale.
    pub(crate) async fn read_local<T, F>(&self, read: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&dyn AnyMachine) -> T + Send + 'static,
    {
        self.read_monotonic(|server| server.machine().read(read)).await?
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
        self.read_monotonic(observe).await?
    }

    /// Reads the local state, once it is at least as recent as any state that was read before. After a disk
    /// error, the replica restarts from its last checkpoint and is behind for a while. The state of a
    /// superseded store is never read.
    async fn read_monotonic<T, F>(&self, closure: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&mut Server) -> T + Send + 'static,
    {
        let deadline = self.node().now() + self.call_timeout;
        loop {
            let inspect =
                |server: &mut Server, _: &mut Cx| (server.is_superseded(), server.machine().observed_index());
            match self.node().with(inspect).await? {
                (false, observed_index) => {
                    return self.read_at(observed_index.max(1), deadline, closure).await;
                }
                (true, _) if self.node().now() >= deadline => return Err(StoreError::NoMajority),
                (true, _) => self.node().sleep(RETRY).await, // a follower that only lags recovers by itself
            }
        }
    }
}
