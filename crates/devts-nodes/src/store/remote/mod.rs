//! `RemoteStore`: the map of a store, for nodes of other kinds. They ask any node of the store, which asks the leader.

use crate::kv::remote::{self, PAGE, RETRY, RemoteChanges};
use crate::store::api::node::{Change, Store};
use crate::store::client::StoreHandle;
use crate::store::error::StoreError;
use crate::store::error_code;
use crate::store::machine::Machine;
use crate::store::status::AskStatus;
use crate::store::storage::backup::AskBackup;
use crate::store::storage::map::Versioned;
use bytes::Bytes;
use devts::{ChannelError, Cluster, Context, Deferred, Error, Event, NodeId, RequestError};
use futures_util::future::{Either, select};
use serde::{Deserialize, Serialize};
use std::pin::pin;
use std::time::Duration;

/// The time in which the store has to answer.
const TIME: Duration = Duration::from_secs(10);
/// The time for the way of the question and the answer. Without an answer nobody knows whether a write has happened.
const WAY: Duration = Duration::from_secs(2);

/// Asks for entries. Fields go by their names, so that other releases can ask, too.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.read", codec = "cbor", reply = Page)]
pub(crate) struct Read {
    /// A key, or the start of keys.
    key: String,
    is_prefix: bool,
    /// The last key of the page before.
    after: Option<String>,
    /// The time for the answer, in milliseconds.
    time: u64,
}

/// A part of the entries, sorted by key.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Page {
    entries: Vec<(String, Versioned)>,
    more: bool,
}

/// Sets a key, or deletes it. The reply is the new version, or `None` if the key has another version than this.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.write", codec = "cbor", reply = Option<u64>)]
pub(crate) struct WriteFor {
    key: String,
    value: Option<Bytes>,
    if_version: Option<u64>,
    /// The time for the answer, in milliseconds.
    time: u64,
}

/// Lets the store forget a lease. The reply is false if a node has it.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.forget", codec = "cbor", reply = bool)]
pub(crate) struct Forget {
    name: String,
    /// The time for the answer, in milliseconds. Earlier releases have none.
    #[serde(default = "minute")]
    time: u64,
    /// Whether only the numbers are forgotten, also if a node has the lease. Earlier releases forget the lease, unless a node has it.
    #[serde(default)]
    numbers: bool,
}

fn minute() -> u64 {
    60_000
}

/// Opens a channel for all later changes of these keys.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.follow", codec = "cbor")]
pub(crate) struct Follow {
    prefix: String,
}

impl Read {
    pub(crate) fn answer<M: Machine>(self, cx: &mut Context<Store<M>>) -> Deferred<Page> {
        let (reply, later) = cx.defer();
        let store = StoreHandle::from(cx.handle()).within(Duration::from_millis(self.time));
        cx.spawn(async move {
            match self.page(&store).await {
                Ok(page) => reply.send(page),
                Err(error) => reply.fail(error_code::encode(&error)),
            }
        });
        later
    }

    async fn page<M: Machine>(self, store: &StoreHandle<M>) -> Result<Page, StoreError> {
        if !self.is_prefix {
            let found = store.get(&self.key).await?;
            return Ok(Page {
                entries: found.map(|value| (self.key, value)).into_iter().collect(),
                more: false,
            });
        }
        let (mut page, mut bytes) = (Page::default(), 0);
        for (key, value) in store.scan(&self.key).await? {
            if self.after.as_ref().is_some_and(|after| key <= *after) {
                continue;
            }
            if bytes >= PAGE {
                page.more = true;
                break;
            }
            bytes += key.len() + value.value.len() + 16;
            page.entries.push((key, value));
        }
        Ok(page)
    }
}

impl WriteFor {
    pub(crate) fn answer<M: Machine>(self, cx: &mut Context<Store<M>>) -> Deferred<Option<u64>> {
        let (reply, later) = cx.defer();
        let store = StoreHandle::from(cx.handle()).within(Duration::from_millis(self.time));
        let put = match self.value {
            Some(value) => store.put(self.key, value),
            None => store.delete(self.key),
        };
        let put = if let Some(version) = self.if_version { put.if_version(version) } else { put };
        cx.spawn(async move {
            match put.await {
                Ok(version) => reply.send(Some(version)),
                Err(StoreError::Changed { .. }) => reply.send(None),
                Err(error) => reply.fail(error_code::encode(&error)),
            }
        });
        later
    }
}

impl Forget {
    pub(crate) fn answer<M: Machine>(self, cx: &mut Context<Store<M>>) -> Deferred<bool> {
        let (reply, later) = cx.defer();
        let lease = StoreHandle::from(cx.handle()).lease(&self.name);
        let end = cx.sleep(Duration::from_millis(self.time));
        cx.spawn(async move {
            let forget = async {
                match self.numbers {
                    true => lease.renumber().await.map(|()| true),
                    false => lease.forget().await,
                }
            };
            match select(pin!(forget), pin!(end)).await {
                Either::Left((Ok(forgotten), _)) => reply.send(forgotten),
                Either::Left((Err(error), _)) => reply.fail(error_code::encode(&error)),
                Either::Right(_) => reply.fail(Error::msg(
                    "the last owner of the lease may still have it: allow a quarter more time than the duration of the lease",
                )),
            }
        });
        later
    }
}

impl Follow {
    pub(crate) fn answer<M: Machine>(
        self,
        store: &mut Store<M>,
        cx: &mut Context<Store<M>>,
    ) -> devts::Result {
        let (changes, channel) = (store.watchers.add(self.prefix), cx.accept()?);
        let shown = |Change { key, value }| crate::Change { key, value: value.map(|value| value.value) };
        cx.spawn(remote::follow(changes, channel, shown));
        Ok(())
    }
}

/// Access to the map of a [`Store`] from a node of another kind, such as a guest.
///
/// ```
/// use devts_nodes::store::{RemoteStore, Store};
///
/// # struct Quiet;
/// # #[devts::node("quiet")] impl devts::Node for Quiet {}
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let directory = std::env::temp_dir().join(format!("devts-remote-{}", std::process::id()));
/// let node = devts::join((), Store::open(&directory)?).expect(1).await?;
/// let guest = devts::join(node.address(), Quiet).guest().await?;
/// let store = RemoteStore::new(&guest, node.id());
/// let version = store.write("limit", Some("100".into()), Some(0)).await?;     // only if it has no value
/// assert_eq!(store.get("limit").await?.map(|found| found.version), version);
/// assert_eq!(store.write("limit", None, Some(0)).await?, None);
/// # guest.stop().await?; node.stop().await?;
/// # std::fs::remove_dir_all(directory)?;
/// # Ok(()) }) }
/// ```
///
/// # Errors
///
/// All methods fail as [`Cluster::request`] does. `Remote` has the text of a [`StoreError`], followed by an
/// error code from which [`RemoteStore::may_have_happened`] determines whether a write can be retried.
#[derive(Clone, Debug)]
pub struct RemoteStore {
    cluster: Cluster,
    node: NodeId,
    time: Duration,
}

#[allow(clippy::missing_errors_doc, reason = "the type has them for all methods")]
impl RemoteStore {
    /// The map of the store to which this node belongs.
    pub fn new(cluster: &Cluster, node: NodeId) -> RemoteStore {
        RemoteStore { cluster: cluster.clone(), node, time: TIME }
    }

    /// Sets the time in which the store has to answer. Default: 10 s.
    #[must_use]
    pub fn within(mut self, time: Duration) -> RemoteStore {
        self.time = time;
        self
    }

    /// The newest value of a key.
    pub async fn get(&self, key: &str) -> Result<Option<Versioned>, RequestError> {
        Ok(self.read(key, false, None).await?.entries.pop().map(|(_, value)| value))
    }

    /// All keys that begin with `prefix` with their newest values, sorted by key. Read in pages, so writes may come in between.
    pub async fn scan(&self, prefix: &str) -> Result<Vec<(String, Versioned)>, RequestError> {
        let mut entries: Vec<(String, Versioned)> = Vec::new();
        loop {
            let page = self.read(prefix, true, entries.last().map(|(key, _)| key.clone())).await?;
            entries.extend(page.entries);
            if !page.more {
                return Ok(entries);
            }
        }
    }

    /// Sets a key, or deletes it. Returns the new version.
    ///
    /// With `if_version` it writes only if the key has this version, and else returns `None`. 0: only if it has no value.
    pub async fn write(
        &self,
        key: impl Into<String>,
        value: Option<Bytes>,
        if_version: Option<u64>,
    ) -> Result<Option<u64>, RequestError> {
        let write = WriteFor { key: key.into(), value, if_version, time: self.millis() };
        self.cluster.request(self.node, write).timeout(self.time.saturating_add(WAY)).await
    }

    /// Whether a write that failed with this error may have happened, or may still happen. If not, it can be repeated.
    ///
    /// ```
    /// # use devts::{NodeId, RequestError};
    /// # use devts_nodes::store::{RemoteStore, StoreError};
    /// # let to = NodeId::new(7).expect("not zero");
    /// let failed = |error: StoreError| RequestError::Remote { to, text: error.to_string() };
    /// assert!(!RemoteStore::may_have_happened(&failed(StoreError::NoMajority)));
    /// assert!(RemoteStore::may_have_happened(&failed(StoreError::Unknown)));
    /// ```
    pub fn may_have_happened(error: &RequestError) -> bool {
        match error {
            RequestError::Remote { text, .. } => error_code::may_have_been_applied(text),
            error => error.may_have_run(),
        }
    }

    /// The same as [`LeaseBuilder::forget`](super::LeaseBuilder::forget), [within](RemoteStore::within) the set time: after the failure of its owner
    /// that must be a quarter more than the duration of the lease.
    pub async fn forget_lease(&self, name: impl Into<String>) -> Result<bool, RequestError> {
        self.forget(name.into(), false).await
    }

    /// The same as [`LeaseBuilder::renumber`](super::LeaseBuilder::renumber). Returns false if a node has the lease and this one runs an earlier release.
    pub async fn renumber_lease(&self, name: impl Into<String>) -> Result<bool, RequestError> {
        self.forget(name.into(), true).await
    }

    async fn forget(&self, name: String, numbers: bool) -> Result<bool, RequestError> {
        let forget = Forget { name, time: self.millis(), numbers };
        self.cluster.request(self.node, forget).timeout(self.time.saturating_add(WAY)).await
    }

    /// The content of a file with the map, the leases and the state of a machine. A new store begins with the file `backup` in the directory
    /// of one node. The set time is that for each piece of 4 MiB.
    pub async fn backup(&self) -> Result<Bytes, RequestError> {
        let (mut file, mut from) = (Vec::new(), None);
        loop {
            let ask = AskBackup { time: self.millis(), from };
            let piece = self.cluster.request(self.node, ask).timeout(self.time.saturating_add(WAY)).await?;
            file.extend_from_slice(&piece.bytes);
            from = piece.next;
            if from.is_none() {
                return Ok(file.into());
            }
        }
    }

    /// Streams the later changes of keys that begin with `prefix`, as [`StoreHandle::watch`] does.
    ///
    /// It waits until the node has the watcher, so no change after this call is missed. `PeerGone` means that the node has stopped or failed: watch another
    /// one.
    pub async fn watch(&self, prefix: impl Into<String>) -> Result<RemoteChanges, ChannelError> {
        use RequestError::{Busy, Full, Timeout, Unreachable};
        let changes = RemoteChanges(self.cluster.open(self.node, Follow { prefix: prefix.into() }).await?);
        // A node handles calls in their order, so it has the watcher once it answers this one.
        while let Err(Busy { .. } | Full { .. } | Timeout { .. } | Unreachable { .. }) =
            self.cluster.request(self.node, AskStatus {}).await
        {
            self.cluster.sleep(RETRY).await;
        }
        Ok(changes)
    }

    async fn read(&self, key: &str, is_prefix: bool, after: Option<String>) -> Result<Page, RequestError> {
        let read = Read { key: key.into(), is_prefix, after, time: self.millis() };
        self.cluster.request(self.node, read).timeout(self.time.saturating_add(WAY)).await
    }

    fn millis(&self) -> u64 {
        self.time.as_millis() as u64
    }
}
