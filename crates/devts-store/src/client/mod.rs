//! The client side of a store: it finds the leader, and retries a call for as long as that is safe.
//!
//! The methods that the public API calls return boxed futures. The body of an `async fn` would be compiled
//! again in every crate that awaits it.

mod disk_machine;
mod machine;

use crate::error::StoreError;
use crate::raft::message::{ClientRequest, ClientResponse, Propose, Refusal, WaitForApplied};
use crate::server::Server;
use crate::server::context::{Cx, Handle};
use crate::storage::map::{Namespace, Versioned, Write, WriteOutcome};
use crate::support::limits::{KEY_MAX, VALUE_MAX};
use crate::waiters::watchers::Change;
use bytes::Bytes;
use devts::errors::RequestError;
use devts::{Feed, FeedItem, NodeId};
use futures_util::future::{BoxFuture, Either, select};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// The default timeout of a call.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before a refused call is retried.
pub(crate) const RETRY: Duration = Duration::from_millis(50);
/// How long a reader waits to be woken before it checks the applied index again.
const APPLY_POLL: Duration = Duration::from_secs(1);

/// The id of a write that is forwarded to the leader, and a feed that yields its outcome from the local Raft
/// log.
type Forwarded = (u64, Feed<ClientResponse>);

type Entries = Vec<(String, Versioned)>;

/// The leader that a call is sent to, and the resources that the call holds meanwhile.
struct Route {
    leader: NodeId,
    /// Set for a write that is forwarded to another node.
    forwarded: Option<Forwarded>,
    /// Counts a forwarded user call towards the limit of calls in flight.
    permit: Option<Arc<()>>,
}

impl Route {
    /// Prepares a read, or a write to the given namespace of the map. Lease writes need no permit, so that
    /// user traffic cannot starve renewals.
    fn to(
        leader: NodeId,
        written: Option<Namespace>,
        server: &mut Server,
        cx: &mut Cx,
    ) -> Result<Route, Refusal> {
        if leader == cx.id() {
            return Ok(Route { leader, forwarded: None, permit: None });
        }
        let permit = match written {
            Some(Namespace::Leases) => None,
            _ => Some(server.permit().ok_or(Refusal::Busy)?),
        };
        let id = cx.random();
        let forwarded = written.map(|_| (id, server.writers().sent(id)));
        Ok(Route { leader, forwarded, permit })
    }
}

/// The client of a store, for use from any task on one of its nodes.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    node: Handle,
    /// The timeout of a call.
    call_timeout: Duration,
}

impl Client {
    pub(crate) fn new(node: Handle) -> Client {
        Client { node, call_timeout: TIMEOUT }
    }

    pub(crate) fn node(&self) -> &Handle {
        &self.node
    }

    /// Sets the timeout of a call.
    pub(crate) fn within(mut self, call_timeout: Duration) -> Client {
        self.call_timeout = call_timeout;
        self
    }

    /// Validates a user's write, commits it, and returns its version.
    pub(crate) fn put(self, write: Write) -> BoxFuture<'static, Result<u64, StoreError>> {
        Box::pin(async move {
            validate(&write)?;
            self.write(write, self.call_timeout).await
        })
    }

    pub(crate) fn get(&self, key: &str) -> BoxFuture<'_, Result<Option<Versioned>, StoreError>> {
        let key = key.to_owned();
        Box::pin(
            self.read_linearizable(move |server| server.map_at(0).and_then(|map| map.get(&key)).cloned()),
        )
    }

    pub(crate) fn scan(&self, prefix: &str) -> BoxFuture<'_, Result<Entries, StoreError>> {
        let prefix = prefix.to_owned();
        Box::pin(self.read_linearizable(move |server| entries(server, &prefix)))
    }

    pub(crate) fn watch(&self, prefix: &str) -> BoxFuture<'_, Result<(Entries, Feed<Change>), StoreError>> {
        let prefix = prefix.to_owned();
        Box::pin(self.read_linearizable(move |server| (entries(server, &prefix), server.watch(prefix))))
    }

    /// Requests from the leader the index that a linearizable read must wait for.
    fn read_index(&self, deadline: Duration) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move {
            match self.call_leader(ClientRequest::Read, deadline).await? {
                ClientResponse::Read(index) => Ok(index),
                _ => Err(StoreError::NoMajority),
            }
        })
    }

    /// Performs a linearizable read: runs `read` once this node has applied every write that was acknowledged
    /// before the call.
    pub(crate) async fn read_linearizable<T, F>(&self, read: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&mut Server) -> T + Send + 'static,
    {
        let deadline = self.node.now() + self.call_timeout;
        let index = self.read_index(deadline).await?;
        self.read_at(index, deadline, read).await
    }

    /// Runs `read` once this node has applied the entry at `index`.
    pub(crate) async fn read_at<T, F>(
        &self,
        index: u64,
        deadline: Duration,
        mut read: F,
    ) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&mut Server) -> T + Send + 'static,
    {
        loop {
            let at = move |server: &mut Server, _: &mut Cx| match server.map_at(index) {
                Some(_) => Ok(read(server)),
                None => Err(read),
            };
            read = match self.node.with(at).await? {
                Ok(found) => return Ok(found),
                Err(read) => read,
            };
            if self.node.now() >= deadline {
                let is_full = self.node.with(|server, _| server.is_disk_full()).await?;
                return Err(if is_full { StoreError::StorageFull } else { StoreError::NoMajority });
            }
            // The wake-up can get lost during a disk error, hence the timeout.
            match self.node.request(self.node.id(), WaitForApplied(index)).timeout(APPLY_POLL).await {
                Ok(()) => {}
                Err(RequestError::Stopped) => return Err(StoreError::Stopped),
                Err(_) => self.node.sleep(RETRY).await,
            }
        }
    }

    /// Commits a write within the given timeout, and returns its version.
    pub(crate) async fn write(&self, write: Write, call_timeout: Duration) -> Result<u64, StoreError> {
        match self.call_leader(ClientRequest::Write(write), self.node.now() + call_timeout).await? {
            ClientResponse::Write(WriteOutcome::Applied(version)) => Ok(version),
            ClientResponse::Write(WriteOutcome::Conflict(now)) => Err(StoreError::Changed { now }),
            ClientResponse::Read(_) | ClientResponse::Refused(_) => Err(StoreError::Unknown),
        }
    }

    /// Sends a request to the leader. Retries until the deadline, but only while the request is certain to
    /// have had no effect.
    pub(crate) async fn call_leader(
        &self,
        request: ClientRequest,
        deadline: Duration,
    ) -> Result<ClientResponse, StoreError> {
        let mut refused = StoreError::NoMajority;
        let written = match &request {
            ClientRequest::Write(write) => Some(Namespace::of(&write.key)),
            ClientRequest::Read => None,
        };
        loop {
            let find = move |server: &mut Server, cx: &mut Cx| {
                server.leader(cx.id()).map(|leader| Route::to(leader, written, server, cx))
            };
            let found = self.node.with(find).await?;
            let remaining = deadline.saturating_sub(self.node.now());
            if remaining.is_zero() {
                return Err(refused); // a request with a zero timeout would hide the real cause
            }
            if let Some(route) = found {
                let response = match route {
                    Ok(route) => self.send_to_leader(route, &request, remaining).await?,
                    Err(refused) => ClientResponse::Refused(refused),
                };
                match response {
                    ClientResponse::Refused(Refusal::Full) => return Err(StoreError::Full),
                    ClientResponse::Refused(why) => refused = StoreError::of(why),
                    response => return Ok(response),
                }
            }
            self.node.sleep(RETRY).await;
        }
    }

    /// Forwards a write to the leader.
    ///
    /// The leader reports the write's log position before it is committed. If the leader then fails, this
    /// node learns the outcome from the entry that it applies at that position, and the caller is spared an
    /// `Unknown`.
    async fn propose(
        &self,
        leader: NodeId,
        write: &Write,
        (id, mut outcome): Forwarded,
        remaining: Duration,
    ) -> Result<ClientResponse, RequestError> {
        let deadline = self.node.now() + remaining;
        let response = self.node.request(leader, Propose { write: write.clone(), id }).timeout(remaining);
        let mut outcome = pin!(outcome.next());
        let error = match select(outcome.as_mut(), response).await {
            Either::Left((Some(FeedItem::Item(response)), _)) => return Ok(response),
            Either::Left((_, response)) => return response.await,
            Either::Right((Err(error), _)) if error.may_have_run() => error,
            Either::Right((response, _)) => return response,
        };
        _ = self.node.with(move |server, _| server.writers().lost(id)).await;
        match self.node.with_timeout(deadline.saturating_sub(self.node.now()), outcome).await {
            Ok(Some(FeedItem::Item(response))) => Ok(response),
            _ => Err(error),
        }
    }

    async fn send_to_leader(
        &self,
        route: Route,
        request: &ClientRequest,
        remaining: Duration,
    ) -> Result<ClientResponse, StoreError> {
        let Route { leader, forwarded, permit: _permit } = route;
        let response = match (request, forwarded) {
            (ClientRequest::Write(write), Some(forwarded)) => {
                self.propose(leader, write, forwarded, remaining).await
            }
            _ => self.node.request(leader, request.clone()).timeout(remaining).await,
        };
        match response {
            Ok(response) => Ok(response),
            Err(RequestError::Stopped) => Err(StoreError::Stopped),
            Err(RequestError::Busy { .. } | RequestError::Full { .. }) => {
                Ok(ClientResponse::Refused(Refusal::Busy))
            }
            // A read is always safe to retry.
            Err(error) if !error.may_have_run() || matches!(request, ClientRequest::Read) => {
                Ok(ClientResponse::Refused(Refusal::NotLeader))
            }
            Err(_) => Err(StoreError::Unknown),
        }
    }
}

/// Returns the user's entries with this prefix. Leases are hidden.
fn entries(server: &Server, prefix: &str) -> Entries {
    let entries = server
        .map_at(0)
        .into_iter()
        .flat_map(|map| map.scan(prefix))
        .filter(|(key, _)| Namespace::of(key) == Namespace::Users);
    entries.map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn validate(write: &Write) -> Result<(), StoreError> {
    let value = write.value.as_ref().map_or(0, Bytes::len);
    let text = match &write.key {
        key if key.starts_with('\0') => "the key must not start with a NUL character",
        key if key.len() > KEY_MAX => "the key exceeds the limit of 1 KiB",
        _ if value > VALUE_MAX => "the value exceeds the limit of 1 MiB",
        _ => return Ok(()),
    };
    Err(StoreError::Invalid { text })
}
