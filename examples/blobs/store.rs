//! Quorum reads and writes. Any instance coordinates them, whether or not it owns the key.

use crate::files::{Files, Version};
use crate::node::{Blob, Blobs, FETCH_TIMEOUT, Fetch, LookUp, download, owners};
use devts::{Error, NodeHandle, NodeId, Result};
use futures_util::AsyncRead;
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

const QUORUM: usize = 2;
/// How long a search of all instances waits for a slow one.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Store {
    node: NodeHandle<Blobs>,
    files: Arc<Files>,
}

impl Store {
    pub(crate) async fn of(node: NodeHandle<Blobs>) -> Result<Store> {
        Ok(Store { files: node.with(|blobs, _| blobs.files.clone()).await?, node })
    }

    /// Returns once a quorum of the owners have the value on disk. After an error, it may still appear.
    ///
    /// The value goes to this instance's disk first, so that each owner fetches it at its own speed. The
    /// repair removes that copy once all owners have theirs.
    pub(crate) async fn put(&self, key: String, value: impl AsyncRead + Unpin) -> Result {
        // A write must win over the earlier ones, even if this host's clock is behind.
        let newest = self.look_up(&key).await?.into_iter().filter_map(|(_, version)| version).max();
        let time = self.node.wall().as_micros().max((newest.unwrap_or(0) >> 64) + 1);
        let version = time << 64 | Version::from(self.node.with(|_, cx| cx.random()).await?);
        self.files.clone().write(&self.node, key.clone(), version, value).await?;
        let owners = owners(&self.node.view(), &key);
        self.node.request_quorum(owners, self.quorum()?, Fetch(key, version)).timeout(FETCH_TIMEOUT).await?;
        Ok(())
    }

    pub(crate) async fn get(&self, key: String) -> Result<Option<Blob>> {
        let mut found = self.look_up(&key).await?;
        // The key may be on its way to new owners, or may never have reached these.
        if found.iter().any(|(_, version)| version.is_none() || *version != found[0].1) {
            found.extend(self.search(&key).await?);
        }
        found.sort_by_key(|(holder, version)| (Reverse(*version), *holder != self.node.id()));
        let Some(newest) = found[0].1 else { return Ok(None) };
        let mut outcome = Ok(None);
        for (holder, _) in found.into_iter().take_while(|(_, version)| *version == Some(newest)) {
            outcome = download(&self.node, holder, &key, newest).await.map(Some);
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    async fn look_up(&self, key: &str) -> Result<Vec<(NodeId, Option<Version>)>> {
        Ok(self
            .node
            .request_quorum(owners(&self.node.view(), key), self.quorum()?, LookUp(key.into()))
            .await?)
    }

    /// Queries all instances. Fails if so many are silent that they could hold every copy of a write.
    async fn search(&self, key: &str) -> Result<Vec<(NodeId, Option<Version>)>> {
        let replies =
            self.node.request_all(self.node.kind(), LookUp(key.into())).timeout(SEARCH_TIMEOUT).await?;
        let instances = replies.len();
        let found: Vec<_> =
            replies.into_iter().filter_map(|(member, reply)| Some((member.id, reply.ok()?))).collect();
        if found.len() + QUORUM <= instances {
            return Err(Error::msg(format!("only {} of {instances} instances respond", found.len())));
        }
        Ok(found)
    }

    /// Fails on the smaller side of a partition, whose owners would know nothing of most keys.
    fn quorum(&self) -> Result<usize> {
        let expected = self.node.config().engine.expect;
        match self.node.view().iter().filter(|member| member.kind == self.node.kind()).count() {
            1 if expected == 1 => Ok(1),
            visible if 2 * visible > expected => Ok(QUORUM),
            visible => Err(Error::msg(format!("only {visible} of {expected} instances are reachable"))),
        }
    }
}
