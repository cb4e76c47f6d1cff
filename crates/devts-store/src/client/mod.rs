//! The client side of a store: it finds the leader, and retries a call for as long as that is safe.
//!
//! The methods that the public API calls return boxed futures. The body of an `async fn` would be compiled
//! again in every crate that awaits it.

mod disk_machine;
mod leader;
mod machine;
mod succession;

use crate::error::StoreError;
use crate::machine::callers::inbox::Inbox;
use crate::raft::message::{ClientRequest, ClientResponse, WaitForApplied};
use crate::server::Server;
use crate::server::context::{Cx, Handle};
use crate::storage::map::{Namespace, Versioned, Write, WriteOutcome};
use crate::support::limits::{KEY_MAX, VALUE_MAX};
use crate::waiters::watchers::Change;
use bytes::Bytes;
use devts::__private::ErasedFuture;
use devts::Feed;
use devts::errors::RequestError;
use devts::toolkit::extension;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

/// The default timeout of a call.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// Longer timeouts are cut to this, so that no deadline overflows.
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);
/// The delay before a refused call is retried.
pub(crate) const RETRY: Duration = Duration::from_millis(50);
/// How long a reader waits to be woken before it checks the applied index again.
const APPLY_POLL: Duration = Duration::from_secs(1);

type Entries = Vec<(String, Versioned)>;

/// The client of a store, for use from any task on one of its nodes.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    node: Handle,
    inbox: Arc<Inbox>,
    /// The timeout of a call.
    call_timeout: Duration,
}

impl Client {
    pub(crate) fn new(node: Handle) -> Client {
        Client { inbox: extension(&node), node, call_timeout: TIMEOUT }
    }

    pub(crate) fn node(&self) -> &Handle {
        &self.node
    }

    /// Sets the timeout of a call.
    pub(crate) fn within(mut self, call_timeout: Duration) -> Client {
        self.call_timeout = call_timeout.min(MAX_TIMEOUT);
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
            self.wait_until_applied(index, deadline).await?;
        }
    }

    /// Waits until this node has applied the entry at `index`. It may return earlier, so the caller checks
    /// again.
    #[inline(never)]
    fn wait_until_applied(&self, index: u64, deadline: Duration) -> ErasedFuture<'_, Result<(), StoreError>> {
        ErasedFuture::new(async move {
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
            Ok(())
        })
    }

    /// Commits a write within the given timeout, and returns its version.
    pub(crate) async fn write(&self, write: Write, call_timeout: Duration) -> Result<u64, StoreError> {
        match self.call_leader(ClientRequest::Write(write), self.node.now() + call_timeout).await? {
            ClientResponse::Write(WriteOutcome::Applied(version)) => Ok(version),
            ClientResponse::Write(WriteOutcome::Conflict(now)) => Err(StoreError::Changed { now }),
            ClientResponse::Read(_) | ClientResponse::Refused(_) => Err(StoreError::Unknown),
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
