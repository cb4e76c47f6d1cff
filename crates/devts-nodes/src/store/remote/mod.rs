//! `RemoteStore`: the map of a store, for nodes of other kinds. They ask any node of the store, which asks the leader.

pub(crate) mod backup;
pub(crate) mod handlers;

use crate::kv::remote::{RETRY, RemoteChanges};
use crate::store::error_code;
use crate::store::status::AskStatus;
use crate::store::storage::map::Versioned;
use backup::AskBackup;
use bytes::Bytes;
use devts::{ChannelError, Cluster, NodeId, RequestError};
use handlers::{Follow, Forget, Page, Read, WriteFor};
use std::time::Duration;

/// The time in which the store has to answer.
const TIME: Duration = Duration::from_secs(10);
/// The time for the way of the question and the answer. Without an answer nobody knows whether a write has happened.
const WAY: Duration = Duration::from_secs(2);

/// Access to the map of a [`Store`](crate::store::Store) from a node of another kind, such as a guest.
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
/// All methods fail as [`Cluster::request`] does. `Remote` has the text of a [`StoreError`](crate::store::StoreError), followed by an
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

    /// Streams the later changes of keys that begin with `prefix`, as [`StoreHandle::watch`](crate::store::StoreHandle::watch) does.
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
