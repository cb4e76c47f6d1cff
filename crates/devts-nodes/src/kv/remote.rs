//! `RemoteKv`: a client for nodes that hold no replica, and the requests that it sends to a `Kv` node.

use super::map::KvMap;
use super::name::{closest_replica, is_replica};
use bytes::Bytes;
use devts::__private::ErasedFuture;
use devts::errors::{ChannelError, RequestError};
use devts::toolkit::warn_throttled;
use devts::{Cluster, Event, NodeId};
use devts_store::__private::remote::{PAGE_BYTES, RemoteChanges, receive_changes};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Requests one entry, or a page of entries. CBOR has named fields, which keeps the request compatible across
/// releases.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("kv.read", codec = "cbor", reply = Page)]
pub(crate) struct ReadRequest {
    /// The key, or the key prefix if `is_prefix` is set.
    key: String,
    is_prefix: bool,
    /// The last key of the previous page.
    after: Option<String>,
}

/// One page of entries, sorted by key.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Page {
    entries: Vec<(String, Bytes)>,
    #[serde(rename = "more")]
    has_more: bool,
}

/// Sets or deletes a key. The response to a delete is whether the key had a value.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("kv.put", codec = "cbor", reply = bool)]
pub(crate) struct PutRequest {
    pub(crate) key: String,
    pub(crate) value: Option<Bytes>,
}

/// Sets a key with a TTL, or renews its TTL if `value` is `None`. The response is whether the key now has a
/// value.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("kv.lend", codec = "cbor", reply = bool)]
pub(crate) struct PutWithTtlRequest {
    pub(crate) key: String,
    pub(crate) value: Option<Bytes>,
    pub(crate) ttl: Duration,
}

/// Opens a channel that streams all later changes of keys with this prefix.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("kv.follow", codec = "cbor")]
pub(crate) struct WatchRequest {
    pub(crate) prefix: String,
}

impl ReadRequest {
    /// Returns the requested page of the map.
    pub(crate) fn respond(&self, map: &KvMap) -> Page {
        if !self.is_prefix {
            let value = map.get(&self.key).map(|value| (self.key.clone(), value.clone()));
            return Page { entries: value.into_iter().collect(), has_more: false };
        }
        let mut rest = map.scan_after(&self.key, self.after.as_deref());
        let mut entries = Vec::new();
        let mut bytes = 0;
        while bytes < PAGE_BYTES
            && let Some((key, value)) = rest.next()
        {
            bytes += key.len() + value.len() + 16;
            entries.push((key.to_owned(), value.clone()));
        }
        Page { entries, has_more: rest.next().is_some() }
    }
}

/// A client for the map of a [`Kv`](crate::Kv) node, for use by nodes of other kinds, such as guests.
///
/// Every call is a request to that node. The client holds no replica.
///
/// # Examples
///
/// ```
/// use devts::Process;
/// use devts_nodes::{Kv, RemoteKv};
///
/// # struct Quiet;
/// # #[devts::node("quiet")] impl devts::Node for Quiet {}
/// # fn main() -> devts::Result { devts::block_on(async {
/// let process = Process::temporary()?;
/// let node = process.join(Kv::default()).await?;
/// let guest = Process::new(node.address()).join_as_guest(Quiet).await?;
/// let kv = RemoteKv::new(&guest, node.id());
/// kv.put("drink", "tea").await?;
/// assert_eq!(kv.scan("").await?, [("drink".to_string(), "tea".into())]);
/// # guest.stop().await?; process.stop().await }) }
/// ```
///
/// # Errors
///
/// Requests fail in the same ways as [`Cluster::request`]. If the node rejects a write,
/// [`RequestError::Remote`] contains the reason.
///
/// # Cancel safety
///
/// If the future of a write is dropped, the write may or may not be applied. Reads have no side effects.
#[derive(Clone, Debug)]
pub struct RemoteKv {
    cluster: Cluster,
    node: NodeId,
    /// The name of the map that `node` must replicate, if the caller has given one.
    name: Option<String>,
}

#[allow(clippy::missing_errors_doc, reason = "errors are documented on the type")]
impl RemoteKv {
    /// Creates a client that sends its requests to `node`.
    pub fn new(cluster: &Cluster, node: NodeId) -> RemoteKv {
        RemoteKv { cluster: cluster.clone(), node, name: None }
    }

    /// Addresses the map that was joined under this [name](devts::Builder::name).
    ///
    /// The client keeps its node if that is a replica of the map. Otherwise it switches to the replica in the
    /// same process, or to any other in the current view. It never uses another map: if no member has this
    /// name, every call fails with `NoHandler`.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(guest: &devts::Cluster, member: devts::NodeId) -> devts::Result {
    /// let carts = devts_nodes::RemoteKv::new(guest, member).named("carts");
    /// carts.put("ada", "tea").await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn named(self, name: &str) -> RemoteKv {
        let node = closest_replica(&self.cluster, self.node, name).unwrap_or(self.node);
        RemoteKv { node, name: Some(name.to_owned()), ..self }
    }

    /// Returns the node to send a call to. Fails if it is not a replica of the requested map, because it
    /// would apply the call to its own map.
    fn receiver(&self, event: &'static str) -> Result<NodeId, RequestError> {
        let to = self.node;
        let Some(name) = &self.name else { return Ok(to) };
        if is_replica(self.cluster.view().member(to).ok_or(RequestError::NotMember { to })?, name) {
            return Ok(to);
        }
        let text = format!(
            "cannot reach the map {name:?}: no `Kv` had this name when the client was created. Check the name, \
             or call `RemoteKv::named` again once the map has joined"
        );
        warn_throttled(&self.cluster, "devts::kv", "no such map", text);
        Err(RequestError::NoHandler { to, name: event })
    }

    async fn request<E: Event>(&self, request: E) -> Result<E::Reply, RequestError> {
        self.cluster.request(self.receiver(E::NAME)?, request).await
    }

    #[inline(never)]
    fn read(&self, request: ReadRequest) -> ErasedFuture<'_, Result<Page, RequestError>> {
        ErasedFuture::new(self.request(request))
    }

    #[inline(never)]
    fn write(&self, request: PutRequest) -> ErasedFuture<'_, Result<bool, RequestError>> {
        ErasedFuture::new(self.request(request))
    }

    #[inline(never)]
    fn write_with_ttl(&self, request: PutWithTtlRequest) -> ErasedFuture<'_, Result<bool, RequestError>> {
        ErasedFuture::new(self.request(request))
    }

    /// Returns the value of a key.
    pub async fn get(&self, key: &str) -> Result<Option<Bytes>, RequestError> {
        let read = ReadRequest { key: key.into(), is_prefix: false, after: None };
        Ok(self.read(read).await?.entries.pop().map(|(_, value)| value))
    }

    /// Returns all entries whose key starts with `prefix`, sorted by key.
    ///
    /// The entries are fetched in pages, so the result is not a consistent snapshot.
    pub async fn scan(&self, prefix: &str) -> Result<Vec<(String, Bytes)>, RequestError> {
        let mut entries: Vec<(String, Bytes)> = Vec::new();
        loop {
            let after = entries.last().map(|(key, _)| key.clone());
            let read = ReadRequest { key: prefix.into(), is_prefix: true, after };
            let page = self.read(read).await?;
            entries.extend(page.entries);
            if !page.has_more {
                return Ok(entries);
            }
        }
    }

    /// Sets the value of a key.
    pub async fn put(&self, key: impl Into<String>, value: impl Into<Bytes>) -> Result<(), RequestError> {
        let put = PutRequest { key: key.into(), value: Some(value.into()) };
        self.write(put).await.map(drop)
    }

    /// Sets the value of a key, which expires after `ttl`.
    pub async fn put_with_ttl(
        &self,
        key: impl Into<String>,
        value: impl Into<Bytes>,
        ttl: Duration,
    ) -> Result<(), RequestError> {
        let put = PutWithTtlRequest { key: key.into(), value: Some(value.into()), ttl };
        self.write_with_ttl(put).await.map(drop)
    }

    /// Sets the TTL of a key to `ttl`, counted from now. Returns `false` if the key has no value. See
    /// [`Kv::touch`](crate::Kv::touch).
    pub async fn touch(&self, key: &str, ttl: Duration) -> Result<bool, RequestError> {
        self.write_with_ttl(PutWithTtlRequest { key: key.into(), value: None, ttl }).await
    }

    /// Deletes a key, and returns whether it had a value.
    pub async fn delete(&self, key: &str) -> Result<bool, RequestError> {
        self.write(PutRequest { key: key.into(), value: None }).await
    }

    /// Streams all later changes of keys that start with `prefix`.
    ///
    /// Returns once the node has registered the watcher, so no later change is missed. The watch
    /// [fails](RemoteChanges::next) if that node stops or is sick. Then watch and read the keys again, with a
    /// client of another replica.
    pub async fn watch(&self, prefix: impl Into<String>) -> Result<RemoteChanges, ChannelError> {
        self.open_watch(prefix.into()).await
    }

    #[inline(never)]
    fn open_watch(&self, prefix: String) -> ErasedFuture<'_, Result<RemoteChanges, ChannelError>> {
        ErasedFuture::new(async move {
            let node = self.receiver(WatchRequest::NAME).map_err(|error| match error {
                RequestError::NotMember { to } => ChannelError::NotMember { to },
                _ => ChannelError::NoHandler { peer: self.node },
            })?;
            let probe = || ReadRequest { key: String::new(), is_prefix: false, after: None };
            let timeout = self.cluster.config().request_timeout;
            receive_changes(&self.cluster, node, WatchRequest { prefix }, probe, timeout).await
        })
    }
}
