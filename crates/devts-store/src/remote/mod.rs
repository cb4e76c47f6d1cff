//! `RemoteStore`: a client for nodes of other kinds. It can use any node of the store, which forwards
//! requests to the leader.

mod admission;
pub(crate) mod backup;
mod connect;
pub(crate) mod download;
mod errors;
pub(crate) mod handlers;
pub(crate) mod lead;
pub(crate) mod machine;
mod refusals;
pub(crate) mod replicas;
pub(crate) mod route;
mod serving;

use crate::error::StoreError;
use crate::id::store_id;
use crate::server::life_cycle::restore::survey::SurveyRequest;
use crate::status::StatusRequest;
use crate::storage::map::Versioned;
use crate::support::remote::{self, RETRY_DELAY, RemoteChanges};
use bytes::Bytes;
use devts::__private::ErasedFuture;
use devts::errors::{ChannelError, RequestError};
use devts::{Cluster, NodeId};
use handlers::{ForgetLeaseRequest, Page, ReadRequest, WatchRequest, WriteRequest};
use replicas::Replicas;
use route::{Effect, Route};
use std::sync::Arc;
use std::time::Duration;

/// The default timeout that the store's node applies to a request.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// The extra time that the client allows for the round trip. If it timed out before the node did, it would
/// not learn whether a write was applied.
const ROUND_TRIP_MARGIN: Duration = Duration::from_secs(2);

/// A client of a [`Store`](crate::Store), for scripts and for nodes of other kinds.
///
/// A script creates it with [`RemoteStore::connect`]. A node that is already a member of the cluster uses
/// [`RemoteStore::of_kind`].
///
/// # Examples
///
/// This script uses a running service whose state machine has the name `counter` and a `u64` as its command.
/// Its `process` comes from [`Process::from_env`](devts::Process::from_env), with the seed addresses and the
/// key of that service.
///
/// ```
/// use devts::toolkit::to_cbor;
/// use devts_store::RemoteStore;
///
/// # use devts_store::{At, Machine, Store};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Counter(u64);
/// # impl Machine for Counter {
/// #     const NAME: &'static str = "counter";
/// #     type Command = u64;
/// #     type Reply = u64;
/// #     fn apply(&mut self, amount: u64, _: &mut At) -> u64 { self.0 += amount; self.0 }
/// #     fn encode_reply(total: u64) -> Vec<u8> { total.to_string().into() }
/// # }
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let service = devts::Process::temporary()?;
/// # let node = service.join(Store::on(service.disk("counter")?).machine::<Counter>()).await?;
/// # let process = devts::Process::new(node.address());
/// let store = RemoteStore::connect(&process, "raft-store/counter").await?;
///
/// // A command is encoded as CBOR. This machine's `encode_reply` returns the new total as text.
/// let total = store.apply("counter", to_cbor(&5_u64)?.into()).await?;
/// assert_eq!(total, "5");
///
/// // Set a key of the map, but only if it is absent.
/// let version = store.write("limit", Some("100".into()), Some(0)).await?;
/// assert_eq!(store.get("limit").await?.map(|found| found.version), version);
/// # assert_eq!(store.write("limit", None, Some(0)).await?, None);
/// # process.stop().await?; service.stop().await }) }
/// ```
///
/// # Errors
///
/// A call fails with the [`StoreError`] of the store's node if that is `NoMajority`, `Unknown`, `Busy`,
/// `Full`, `StorageFull`, `Invalid`, `NotYet` or `Stopped`. After any other failure, a write
/// or a command that may have been applied gets `Unknown`. Every other call gets [`StoreError::Request`].
///
/// # Cancel safety
///
/// If the future of a write is dropped, the write is applied at most once, possibly later. Reads have no side
/// effects.
#[derive(Clone, Debug)]
pub struct RemoteStore {
    cluster: Cluster,
    route: Route,
    timeout: Duration,
}

#[allow(clippy::missing_errors_doc, reason = "errors are documented on the type")]
impl RemoteStore {
    /// Creates a client that sends all its requests to `node`, which can be any node of the store.
    ///
    /// To outlast the failure of that node, use [`RemoteStore::connect`] in a script, or
    /// [`RemoteStore::of_kind`] in a node.
    pub fn new(cluster: &Cluster, node: NodeId) -> RemoteStore {
        RemoteStore { cluster: cluster.clone(), route: Route::Node(node), timeout: DEFAULT_TIMEOUT }
    }

    /// Creates a client that uses whichever node of the store works, and so outlasts restarts and
    /// deployments. `kind` is the [kind](devts::Member::kind) of the store's nodes.
    ///
    /// The client prefers the leader, and stays with a node until a request to it fails. It then retries on
    /// the other nodes, and starts no further attempt after the [timeout](RemoteStore::within). A write is
    /// retried only if it was definitely not applied, so a write that is in flight when its node crashes
    /// still fails, and [may have happened](RemoteStore::may_have_happened).
    ///
    /// If the node is slow or refuses a call, the client checks the status of all nodes. It moves to the
    /// leader if that can serve, and otherwise from a replica that is behind to one that can serve. Pending
    /// reads and refused calls move with it. An overload of the whole store does not move it.
    ///
    /// ```no_run
    /// use devts_store::{RemoteStore, Store};
    ///
    /// # async fn example(guest: devts::Cluster) -> devts::Result {
    /// let store = RemoteStore::of_kind(&guest, <Store as devts::Node>::kind());
    /// println!("{:?}", store.get("limit").await?);
    /// # Ok(()) }
    /// ```
    pub fn of_kind(cluster: &Cluster, kind: impl Into<String>) -> RemoteStore {
        let route = Route::Kind(Arc::new(Replicas::new(kind.into(), None)));
        RemoteStore { cluster: cluster.clone(), route, timeout: DEFAULT_TIMEOUT }
    }

    /// Sets the timeout of a request. Default: 10 s.
    #[must_use]
    pub fn within(mut self, timeout: Duration) -> RemoteStore {
        self.timeout = timeout;
        self
    }

    /// Returns the id of the store, like [`StoreHandle::id`](super::StoreHandle::id).
    pub async fn id(&self) -> Result<u64, StoreError> {
        self.wait_for_id().await
    }

    #[inline(never)]
    fn wait_for_id(&self) -> ErasedFuture<'_, Result<u64, StoreError>> {
        ErasedFuture::new(async move {
            let deadline = self.cluster.now().saturating_add(self.timeout);
            loop {
                if let Some(id) =
                    store_id(&self.request(Effect::Read, 0, |_| SurveyRequest {}).await?.founders)
                {
                    return Ok(id);
                }
                if self.cluster.now() >= deadline {
                    return Err(StoreError::NoMajority);
                }
                if let Route::Kind(replicas) = &self.route {
                    replicas.leave_current(); // its disk may have failed, while the other nodes have the store
                }
                self.cluster.sleep(RETRY_DELAY).await;
            }
        })
    }

    /// Returns the value and the version of a key. The read is linearizable.
    pub async fn get(&self, key: &str) -> Result<Option<Versioned>, StoreError> {
        Ok(self.read(key, false, None).await?.entries.pop().map(|(_, value)| value))
    }

    /// Returns all entries whose key starts with `prefix`, sorted by key.
    ///
    /// The entries are fetched in pages, so the result is not a consistent snapshot.
    pub async fn scan(&self, prefix: &str) -> Result<Vec<(String, Versioned)>, StoreError> {
        let mut entries: Vec<(String, Versioned)> = Vec::new();
        loop {
            let page = self.read(prefix, true, entries.last().map(|(key, _)| key.clone())).await?;
            entries.extend(page.entries);
            if !page.more {
                return Ok(entries);
            }
        }
    }

    /// Sets a key, or deletes it if `value` is `None`. Returns the new version.
    ///
    /// With `if_version`, the write is a compare-and-swap, and returns `None` if the key has a different
    /// version. Version 0 means that the key must not exist.
    pub async fn write(
        &self,
        key: impl Into<String>,
        value: Option<Bytes>,
        if_version: Option<u64>,
    ) -> Result<Option<u64>, StoreError> {
        self.send_write(key.into(), value, if_version).await
    }

    #[inline(never)]
    fn send_write(
        &self,
        key: String,
        value: Option<Bytes>,
        if_version: Option<u64>,
    ) -> ErasedFuture<'_, Result<Option<u64>, StoreError>> {
        ErasedFuture::new(async move {
            let write = |timeout_millis| WriteRequest {
                key: key.clone(),
                value: value.clone(),
                if_version,
                timeout_millis,
            };
            self.request(Effect::Write, key.len() + value.as_ref().map_or(0, Bytes::len), write).await
        })
    }

    /// Returns whether a write that failed with this error may have been applied, or may still be applied. If
    /// not, it is safe to retry.
    ///
    /// ```
    /// # use devts_store::{RemoteStore, StoreError};
    /// assert!(!RemoteStore::may_have_happened(&StoreError::NoMajority));
    /// assert!(RemoteStore::may_have_happened(&StoreError::Unknown));
    /// ```
    pub fn may_have_happened(error: &StoreError) -> bool {
        match error {
            StoreError::Request(error) => errors::may_have_been_applied(error),
            error => !error.is_refusal(),
        }
    }

    /// Deletes the stored state of a lease, like [`LeaseBuilder::forget`](super::LeaseBuilder::forget).
    ///
    /// If the last holder has failed, the [timeout](RemoteStore::within) must be at least 1.25 times the
    /// lease duration.
    pub async fn forget_lease(&self, name: impl Into<String>) -> Result<bool, StoreError> {
        self.forget(name.into(), false).await
    }

    /// Resets the `once` number of a lease, like [`LeaseBuilder::renumber`](super::LeaseBuilder::renumber).
    ///
    /// Returns `true` on success, even if the lease is held.
    pub async fn renumber_lease(&self, name: impl Into<String>) -> Result<bool, StoreError> {
        self.forget(name.into(), true).await
    }

    #[inline(never)]
    fn forget(&self, name: String, only_renumber: bool) -> ErasedFuture<'_, Result<bool, StoreError>> {
        ErasedFuture::new(async move {
            let forget =
                |timeout_millis| ForgetLeaseRequest { name: name.clone(), timeout_millis, only_renumber };
            // Repeating this is harmless, so its error keeps the cause, even if the outcome is open.
            self.exchange(Effect::Write, name.len(), forget).await.map_err(errors::typed)
        })
    }

    /// Streams all later changes of keys that start with `prefix`, like
    /// [`StoreHandle::watch`](crate::StoreHandle::watch).
    ///
    /// Returns once the node has registered the watcher, so no later change is missed. A watch stays with
    /// its node, and [fails](RemoteChanges::next) if that node stops or is sick. Then watch again and read
    /// the keys: a client that is not [bound to one node](RemoteStore::new) chooses a replica that works.
    pub async fn watch(&self, prefix: impl Into<String>) -> Result<RemoteChanges, ChannelError> {
        self.open_watch(prefix.into()).await
    }

    #[inline(never)]
    fn open_watch(&self, prefix: String) -> ErasedFuture<'_, Result<RemoteChanges, ChannelError>> {
        ErasedFuture::new(async move {
            let node = self.node().await.map_err(|error| match error {
                RequestError::NoMemberOfKind { kind } => ChannelError::NoMemberOfKind { kind },
                _ => ChannelError::Stopped,
            })?;
            let probe = || StatusRequest {};
            remote::receive_changes(&self.cluster, node, WatchRequest { prefix }, probe, self.timeout).await
        })
    }

    #[inline(never)]
    fn read<'a>(
        &'a self,
        key: &'a str,
        is_prefix: bool,
        after: Option<String>,
    ) -> ErasedFuture<'a, Result<Page, StoreError>> {
        ErasedFuture::new(async move {
            let read = |timeout_millis| ReadRequest {
                key: key.into(),
                is_prefix,
                after: after.clone(),
                timeout_millis,
            };
            self.request(Effect::Read, key.len(), read).await
        })
    }
}
