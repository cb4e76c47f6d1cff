//! Feeds for items that a node produces itself, such as changes to its state.

use super::{FeedQueue, FeedRing};
use crate::api::cluster::Cluster;
use crate::api::feed::Feed;
use std::sync::{Arc, OnceLock};

/// Creates the [`Feed`] that reads from `queue`. Use one queue for each feed.
///
/// Once `durable_on` is set to a node with [`Builder::data`](crate::Builder::data), the feed holds each item
/// back until the events that the node emitted before it are persisted. A subscriber then never sees a change
/// that a power loss could undo. It is a `OnceLock` because subscribers may register before the node has
/// joined: set it in the `joined` hook, or leave it empty to deliver items immediately.
///
/// # Examples
///
/// ```
/// use devts::FeedItem;
/// use devts::toolkit::{FeedQueue, feed_from_queue};
/// use std::sync::Arc;
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// let queue = Arc::new(FeedQueue::new(8));
/// let mut feed = feed_from_queue(queue.clone(), Arc::default());
///
/// // The queue holds 8 bytes, so the second item evicts the first.
/// queue.push("first", 5);
/// queue.push("second", 6);
/// queue.close();
///
/// assert_eq!(feed.next().await, Some(FeedItem::Lagged(1)));
/// assert_eq!(feed.next().await, Some(FeedItem::Item("second")));
/// assert_eq!(feed.next().await, None);
/// # Ok(()) }) }
/// ```
pub fn feed_from_queue<T: Send + 'static>(
    queue: Arc<FeedQueue<T>>,
    durable_on: Arc<OnceLock<Cluster>>,
) -> Feed<T> {
    Feed::from_queue(queue, durable_on)
}

/// Subscribes to `ring`. The [`Feed`] starts with the next item, and clones each item as it is read.
///
/// `durable_on` has the same meaning as for [`feed_from_queue`].
///
/// # Examples
///
/// ```
/// use devts::FeedItem;
/// use devts::toolkit::{FeedRing, feed_from_ring};
/// use std::sync::Arc;
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// let ring = Arc::new(FeedRing::new(8));
/// let mut fast = feed_from_ring(&ring, Arc::default());
/// let mut slow = feed_from_ring(&ring, Arc::default());
///
/// ring.push("first", 5);
/// assert_eq!(fast.next().await, Some(FeedItem::Item("first")));
///
/// // The ring holds 8 bytes, so the second item evicts the first.
/// ring.push("second", 6);
/// assert_eq!(fast.next().await, Some(FeedItem::Item("second")));
/// assert_eq!(slow.next().await, Some(FeedItem::Lagged(1)));
/// assert_eq!(slow.next().await, Some(FeedItem::Item("second")));
/// # Ok(()) }) }
/// ```
pub fn feed_from_ring<T: Clone + Send + Sync + 'static>(
    ring: &Arc<FeedRing<T>>,
    durable_on: Arc<OnceLock<Cluster>>,
) -> Feed<T> {
    Feed::from_ring(ring, durable_on)
}
