//! `RemoteKv`: the map of a `Kv` node, for nodes of other kinds. They ask it, and hold nothing themselves.

use super::map::{Change, KvMap};
use bytes::Bytes;
use devts::{Channel, ChannelError, Cluster, Event, Fed, Feed, NodeId, RequestError};
use futures_util::future::select;
use serde::{Deserialize, Serialize};
use std::pin::pin;
use std::time::Duration;

/// The approximate size of one answer in bytes.
pub(crate) const PAGE: usize = 1 << 20;
/// The pause before a busy node is asked again.
pub(crate) const RETRY: Duration = Duration::from_millis(100);

/// Asks for entries. Older and newer nodes answer each other, since fields go by their names.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("kv.read", codec = "cbor", reply = Page)]
pub(crate) struct Read {
    /// A key, or the start of keys.
    key: String,
    is_prefix: bool,
    /// The last key of the page before.
    after: Option<String>,
}

/// A part of the entries, sorted by key.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Page {
    entries: Vec<(String, Bytes)>,
    more: bool,
}

/// Sets a key, or deletes it. The reply to a delete tells whether the key had a value.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("kv.put", codec = "cbor", reply = bool)]
pub(crate) struct Put {
    pub(crate) key: String,
    pub(crate) value: Option<Bytes>,
}

/// Sets a key for a time, or renews the lifetime of its value. The reply tells whether the key has a value now.
///
/// Not a field of [`Put`]: earlier releases would skip it, and keep the value for ever.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("kv.lend", codec = "cbor", reply = bool)]
pub(crate) struct Lend {
    pub(crate) key: String,
    pub(crate) value: Option<Bytes>,
    pub(crate) ttl: Duration,
}

/// Opens a channel for all later changes of these keys.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("kv.follow", codec = "cbor")]
pub(crate) struct Follow {
    pub(crate) prefix: String,
}

/// What comes over that channel.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Followed {
    Changed(String, Option<Bytes>),
    Lagged(u64),
}

impl Read {
    /// The next page.
    pub(crate) fn answer(&self, store: &KvMap) -> Page {
        if !self.is_prefix {
            let value = store.get(&self.key).map(|value| (self.key.clone(), value.clone()));
            return Page { entries: value.into_iter().collect(), more: false };
        }
        let mut rest = store.scan_after(&self.key, self.after.as_deref());
        let (mut entries, mut bytes) = (Vec::new(), 0);
        while bytes < PAGE
            && let Some((key, value)) = rest.next()
        {
            bytes += key.len() + value.len() + 16;
            entries.push((key.to_owned(), value.clone()));
        }
        Page { entries, more: rest.next().is_some() }
    }
}

/// Passes changes on until the channel ends. The watcher sends nothing, so `recv` waits for the end.
pub(crate) async fn follow<T>(
    mut changes: Feed<T>,
    channel: Channel<Followed, ()>,
    shown: impl Fn(T) -> Change,
) {
    let pass_on = async {
        while let Some(fed) = changes.next().await {
            let followed = match fed {
                Fed::Item(change) => {
                    let Change { key, value } = shown(change);
                    Followed::Changed(key, value)
                }
                Fed::Lagged(many) => Followed::Lagged(many),
            };
            if channel.send(followed).await.is_err() {
                return;
            }
        }
    };
    select(pin!(pass_on), pin!(channel.recv())).await;
}

/// Access to the map of a [`Kv`](crate::Kv) node from a node of another kind, such as a guest.
///
/// ```
/// use devts_nodes::{Kv, RemoteKv};
///
/// # struct Quiet;
/// # #[devts::node("quiet")] impl devts::Node for Quiet {}
/// # fn main() -> devts::Result { devts::block_on(async {
/// let node = devts::join((), Kv::default()).await?;
/// let guest = devts::join(node.address(), Quiet).guest().await?;
/// let kv = RemoteKv::new(&guest, node.id());
/// kv.put("drink", "tea").await?;
/// assert_eq!(kv.scan("").await?, [("drink".to_string(), "tea".into())]);
/// # guest.stop().await?; Ok(node.stop().await?) }) }
/// ```
///
/// # Errors
///
/// All methods fail as [`Cluster::request`] does. `Remote` has the reason why the node refused a write.
#[derive(Clone, Debug)]
pub struct RemoteKv {
    cluster: Cluster,
    node: NodeId,
}

#[allow(clippy::missing_errors_doc, reason = "the type has them for all methods")]
impl RemoteKv {
    /// The map of this node.
    pub fn new(cluster: &Cluster, node: NodeId) -> RemoteKv {
        RemoteKv { cluster: cluster.clone(), node }
    }

    /// The value of a key.
    pub async fn get(&self, key: &str) -> Result<Option<Bytes>, RequestError> {
        let read = Read { key: key.into(), is_prefix: false, after: None };
        Ok(self.cluster.request(self.node, read).await?.entries.pop().map(|(_, value)| value))
    }

    /// All keys that start with `prefix` and their values, sorted by key. Read in pages, so writes may come in between.
    pub async fn scan(&self, prefix: &str) -> Result<Vec<(String, Bytes)>, RequestError> {
        let mut entries: Vec<(String, Bytes)> = Vec::new();
        loop {
            let after = entries.last().map(|(key, _)| key.clone());
            let read = Read { key: prefix.into(), is_prefix: true, after };
            let page = self.cluster.request(self.node, read).await?;
            entries.extend(page.entries);
            if !page.more {
                return Ok(entries);
            }
        }
    }

    /// Sets a key.
    pub async fn put(&self, key: impl Into<String>, value: impl Into<Bytes>) -> Result<(), RequestError> {
        let put = Put { key: key.into(), value: Some(value.into()) };
        self.cluster.request(self.node, put).await.map(drop)
    }

    /// Sets a key for this time. `NoHandler` if the node runs an earlier release.
    pub async fn put_with_ttl(
        &self,
        key: impl Into<String>,
        value: impl Into<Bytes>,
        ttl: Duration,
    ) -> Result<(), RequestError> {
        let lend = Lend { key: key.into(), value: Some(value.into()), ttl };
        self.cluster.request(self.node, lend).await.map(drop)
    }

    /// Gives a key this time from now on, and returns false if it has no value: see [`Kv::touch`](crate::Kv::touch).
    pub async fn touch(&self, key: &str, ttl: Duration) -> Result<bool, RequestError> {
        self.cluster.request(self.node, Lend { key: key.into(), value: None, ttl }).await
    }

    /// Deletes a key, and returns whether it had a value.
    pub async fn delete(&self, key: &str) -> Result<bool, RequestError> {
        self.cluster.request(self.node, Put { key: key.into(), value: None }).await
    }

    /// Streams all later changes of keys that start with `prefix`.
    ///
    /// It waits until the node has the watcher, so no change after this call is missed.
    pub async fn watch(&self, prefix: impl Into<String>) -> Result<RemoteChanges, ChannelError> {
        use RequestError::{Busy, Full, Timeout, Unreachable};
        let changes = RemoteChanges(self.cluster.open(self.node, Follow { prefix: prefix.into() }).await?);
        // A node handles calls in their order, so it has the watcher once it answers this one.
        while let Err(Busy { .. } | Full { .. } | Timeout { .. } | Unreachable { .. }) = self.get("").await {
            self.cluster.sleep(RETRY).await;
        }
        Ok(changes)
    }
}

/// The changes of a remote map: see [`RemoteKv::watch`] and [`RemoteStore::watch`](crate::store::RemoteStore::watch).
#[derive(Debug)]
pub struct RemoteChanges(pub(crate) Channel<(), Followed>);

impl RemoteChanges {
    /// The next change. The end of the node is an error, not `None`.
    ///
    /// # Errors
    ///
    /// `PeerGone` if the node has stopped or failed: watch another one. `NoHandler` if it runs an older release that has no watchers.
    pub async fn next(&mut self) -> Result<Option<Fed<Change>>, ChannelError> {
        let followed = self.0.recv().await?;
        Ok(followed.map(|followed| match followed {
            Followed::Changed(key, value) => Fed::Item(Change { key, value }),
            Followed::Lagged(many) => Fed::Lagged(many),
        }))
    }
}
