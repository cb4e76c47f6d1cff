//! The client side of a store: it finds the leader, and retries a call for as long as that is safe.
//!
//! The methods that the public API calls return boxed futures. The body of an `async fn` would be compiled
//! again in every crate that awaits it.

mod disk_machine;
mod machine;
mod reads;
mod status;
mod succession;
mod writes;

use crate::disk_machine::waiters::Waiters;
use crate::error::{StoreError, invalid};
use crate::machine::callers::inbox::Request;
use crate::machine::loan::LoanSlot;
use crate::server::Server;
use crate::server::context::Handle;
use crate::server::reads::read::Freshness::Linearizable;
use crate::server::reads::read::Read;
use crate::storage::map::{Namespace, Versioned, Write};
use crate::support::inbox::Inbox;
use crate::support::lanes::Issuer;
use crate::support::limits::{KEY_MAX, VALUE_MAX};
use crate::support::overload::Priority;
use crate::waiters::watchers::Change;
use bytes::Bytes;
use devts::toolkit::extension;
use devts::{Feed, NodeId};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

/// The default timeout of a call.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// Longer timeouts are cut to this, so that no deadline overflows.
const MAX_TIMEOUT: Duration = Duration::from_hours(365 * 24);
/// The delay before a refused call is retried.
pub(crate) const RETRY: Duration = Duration::from_millis(50);

type Entries = Vec<(String, Versioned)>;

/// The client of a store, for use from any task on one of its nodes.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    node: Handle,
    commands: Arc<Inbox<Request>>,
    reads: Arc<Inbox<Read>>,
    lent_state: Arc<LoanSlot>,
    waiters: Arc<Waiters>,
    /// The timeout of a call.
    call_timeout: Duration,
    priority: Priority,
    issuer: Issuer,
}

impl Client {
    pub(crate) fn new(node: Handle) -> Client {
        Client {
            commands: extension(&node),
            reads: extension(&node),
            lent_state: extension(&node),
            waiters: extension(&node),
            node,
            call_timeout: TIMEOUT,
            priority: Priority::Ordinary,
            issuer: Issuer::ThisNode,
        }
    }

    pub(crate) fn node(&self) -> &Handle {
        &self.node
    }

    /// Sets the timeout of a call.
    pub(crate) fn within(mut self, call_timeout: Duration) -> Client {
        self.call_timeout = call_timeout.min(MAX_TIMEOUT);
        self
    }

    /// See [`Priority::Urgent`].
    pub(crate) fn urgent(self) -> Client {
        Client { priority: Priority::Urgent, ..self }
    }

    /// Makes the calls wait in the [lane](crate::support::lanes) of another node.
    pub(crate) fn on_behalf_of(self, client: NodeId) -> Client {
        Client { issuer: Issuer::Client(client), ..self }
    }

    /// Validates a user's write, commits it, and returns its version.
    pub(crate) fn put(self, write: Write) -> BoxFuture<'static, Result<u64, StoreError>> {
        Box::pin(async move {
            validate(&write)?;
            self.write_through_gate(write).await
        })
    }

    pub(crate) fn get(&self, key: &str) -> BoxFuture<'_, Result<Option<Versioned>, StoreError>> {
        let key = key.to_owned();
        Box::pin(self.read_replica(Linearizable, move |server| server.map_at(0)?.get(&key).cloned()))
    }

    pub(crate) fn scan(&self, prefix: &str) -> BoxFuture<'_, Result<Entries, StoreError>> {
        let prefix = prefix.to_owned();
        Box::pin(self.read_replica(Linearizable, move |server| entries(server, &prefix)))
    }

    pub(crate) fn watch(&self, prefix: &str) -> BoxFuture<'_, Result<(Entries, Feed<Change>), StoreError>> {
        let prefix = prefix.to_owned();
        Box::pin(
            self.read_replica(Linearizable, move |server| (entries(server, &prefix), server.watch(prefix))),
        )
    }

    fn time_until(&self, deadline: Duration) -> Duration {
        deadline.saturating_sub(self.node.now())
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
    match &write.key {
        key if key.starts_with('\0') => Err(invalid::RESERVED_KEY),
        key if key.len() > KEY_MAX => Err(invalid::KEY_TOO_LARGE),
        _ if value > VALUE_MAX => Err(invalid::VALUE_TOO_LARGE),
        _ => Ok(()),
    }
}
