//! Feeds for items that a node produces itself, such as changes to its state.

use super::FeedQueue;
use crate::{Cluster, Feed};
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
    Feed::of_queue(queue, durable_on)
}
