//! The node, which holds replicas. Its handlers only start transfers, so a large one delays no other call.

use crate::files::{Files, Version};
use crate::repair;
use devts::handlers::Deferred;
use devts::membership::View;
use devts::operations::ByteStream;
use devts::{Builder, Cluster, Context, Error, Event, Node, NodeId, Process, Result};
use futures_util::AsyncReadExt;
use futures_util::lock::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

const REPLICAS: usize = 3;
pub(crate) const FETCH_TIMEOUT: Duration = Duration::from_secs(300);

/// Requests the receiver's version of a key.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("blobs.look-up", reply = Option<Version>)]
pub(crate) struct LookUp(pub(crate) String);

/// Makes the receiver copy a blob from the sender. The reply means that this version or a newer one is
/// durable.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("blobs.fetch")]
pub(crate) struct Fetch(pub(crate) String, pub(crate) Version);

/// Opens a channel on which the receiver sends its file for a key.
#[derive(Serialize, Deserialize, Event)]
#[event("blobs.download")]
struct Download(String);

pub(crate) struct Blobs {
    pub(crate) files: Arc<Files>,
    /// A lock for each key that is being fetched, because all its holders offer it at about the same time.
    fetching: BTreeMap<String, Arc<Mutex<()>>>,
}

/// Keys are placed by node id, so a restart with a new id would move the instance's whole share.
pub(crate) fn builder(process: &Process) -> Result<Builder<Blobs>> {
    let files = Arc::new(Files::new(process.disk("blobs")?));
    Ok(process.join(Blobs { files, fetching: BTreeMap::new() }).keep_id(process.path("id")?))
}

#[devts::node("blobs")]
impl Node for Blobs {
    async fn joined(&mut self, cx: &mut Context<Self>) -> Result {
        if cx.config().engine.expect == 0 {
            return Err(Error::msg("DEVTS_EXPECT is not set: set it to the number of instances"));
        }
        // Only now does the lock of `keep_id` keep a second process out.
        let files = self.files.clone();
        cx.unblock(move || files.load()).await?;
        cx.spawn(repair::run(Cluster::clone(cx), self.files.clone()));
        Ok(())
    }

    #[on]
    fn look_up(&mut self, LookUp(key): LookUp) -> Option<Version> {
        self.files.version(&key)
    }

    #[on]
    fn fetch(&mut self, Fetch(key, version): Fetch, cx: &mut Context<Self>) -> Deferred<()> {
        self.fetching.retain(|_, lock| Arc::strong_count(lock) > 1);
        let lock = self.fetching.entry(key.clone()).or_default().clone();
        let files = self.files.clone();
        let node = cx.handle();
        let holder = cx.origin().node;
        let copy = async move {
            let _fetching = lock.lock().await;
            if files.version(&key) >= Some(version) {
                return Ok(());
            }
            let blob = download(&node, holder, &key, version).await?;
            files.write(&node, key, blob.version, blob.value).await
        };
        let copy = cx.with_timeout(FETCH_TIMEOUT, copy);
        let (reply, deferred) = cx.defer();
        cx.spawn(async move {
            match copy.await.unwrap_or_else(|timeout| Err(timeout.into())) {
                Ok(()) => reply.send(()),
                Err(error) => reply.fail(error),
            }
        });
        deferred
    }

    #[on]
    fn download(&mut self, Download(key): Download, cx: &mut Context<Self>) -> Result {
        self.files.version(&key).ok_or_else(|| Error::msg(format!("{key:?} has moved: retry")))?;
        let stream = cx.accept()?.into_byte_stream();
        let files = self.files.clone();
        let node = cx.handle();
        cx.spawn(async move {
            if let Err(error) = files.send(&node, key.clone(), stream).await
                && error.kind() != ErrorKind::ConnectionReset
            {
                log::warn!("cannot send {key:?}: {error}");
            }
        });
        Ok(())
    }
}

pub(crate) struct Blob {
    pub(crate) len: u64,
    version: Version,
    pub(crate) value: ByteStream,
}

/// Starts to read a blob from `holder`, which may be this node. Fails if its version is before `oldest`.
pub(crate) async fn download(node: &Cluster, holder: NodeId, key: &str, oldest: Version) -> Result<Blob> {
    let mut value = node.open(holder, Download(key.into())).await?.into_byte_stream();
    let mut header = [0; size_of::<u64>() + size_of::<Version>()];
    node.with_timeout(node.config().request_timeout, value.read_exact(&mut header)).await??;
    let (len, version) = header.split_at(size_of::<u64>());
    match Version::from_be_bytes(version.try_into()?) {
        version if version >= oldest => Ok(Blob { len: u64::from_be_bytes(len.try_into()?), version, value }),
        _ => Err(Error::msg(format!("{key:?} has moved: retry"))),
    }
}

/// Returns the nodes that should hold a key.
pub(crate) fn owners(view: &View, key: &str) -> Vec<NodeId> {
    view.owners(Blobs::kind(), key).take(REPLICAS).map(|member| member.id).collect()
}
