//! Earlier forms of the toolkit's items. They are part of the stable API, and hidden from the documentation.

use super::extension::extension;
use super::shared_state::{SharedState, Slot};
use crate::api::cluster::Cluster;
use crate::api::context::Context;
use crate::api::feed::Feed;
use crate::data::DataError;
use crate::sync::feed::FeedQueue;
use crate::sync::ring::FeedRing;
use std::any::type_name;
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

/// Creates the feed that reads from `queue`. Once `durable_on` is set, the feed holds each item back until
/// that node's earlier events are persisted. Use [`FeedSender`](super::FeedSender) instead.
pub fn feed_from_queue<T: Send + 'static>(
    queue: Arc<FeedQueue<T>>,
    durable_on: Arc<OnceLock<Cluster>>,
) -> Feed<T> {
    Feed::from_queue(queue, durable_on)
}

/// Like [`feed_from_queue`], for a new subscriber of `ring`.
pub fn feed_from_ring<T: Clone + Send + Sync + 'static>(
    ring: &Arc<FeedRing<T>>,
    durable_on: Arc<OnceLock<Cluster>>,
) -> Feed<T> {
    Feed::from_ring(ring, durable_on)
}

/// See [`Cluster::open_when_unlocked`].
///
/// # Errors
///
/// The same as that method.
pub async fn open_when_unlocked<T: Send + 'static>(
    cluster: Cluster,
    path: PathBuf,
    open: impl Fn() -> Result<T, DataError> + Clone + Send + 'static,
) -> Result<T, DataError> {
    cluster.open_when_unlocked(path, open).await
}

/// Makes a field of the node readable through a [`StateReader`], from the end of the current turn. Use
/// [`NodeHandle::reader`](crate::NodeHandle::reader) instead.
///
/// # Panics
///
/// Panics if the node already shares a value of type `T`, because readers find the value by its type.
pub fn share_state<N: 'static, T: Send + Sync + 'static>(
    cx: &mut Context<N>,
    field: fn(&mut N) -> &mut SharedState<T>,
) {
    let slot = extension::<Slot<T>>(cx);
    assert!(
        slot.claim(),
        "the node already shares a `{}`: wrap the second one in a new type",
        type_name::<T>()
    );
    slot.publish_between_turns(cx, field);
}

/// Reads the value of [`share_state`] from any task. Use [`SharedReader`](super::SharedReader) instead.
pub struct StateReader<T> {
    cluster: Cluster,
    slot: Arc<Slot<T>>,
}

impl<T: Send + Sync + 'static> StateReader<T> {
    /// Creates a reader for the node's shared value of type `T`.
    pub fn new(cluster: &Cluster) -> StateReader<T> {
        StateReader { cluster: cluster.clone(), slot: extension(cluster) }
    }

    /// Calls `read` with the value, and returns its result once the node's events are persisted. Returns
    /// `None` if the value can only be read in a turn right now.
    pub async fn try_read<R>(&self, read: impl FnOnce(&T) -> R) -> Option<R> {
        let core = &self.cluster.core;
        self.slot.yield_sometimes(core).await;
        let result = self.slot.read(core, read, |value, read| read(value)).ok()?;
        core.synced().await.then_some(result)
    }
}

impl<T> Clone for StateReader<T> {
    fn clone(&self) -> StateReader<T> {
        StateReader { cluster: self.cluster.clone(), slot: self.slot.clone() }
    }
}

impl<T> fmt::Debug for StateReader<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StateReader").field(&self.cluster).finish()
    }
}
