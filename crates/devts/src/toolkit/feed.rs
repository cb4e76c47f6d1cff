//! Feeds for items that a node produces itself, such as changes to its state.

use crate::api::cluster::Cluster;
use crate::api::feed::Feed;
use crate::sync::feed::FeedItem;
use crate::sync::lock;
use crate::sync::ring::FeedRing;
use std::fmt;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Context;

const DEFAULT_CAPACITY: usize = 1024;

/// Streams items from a node to any number of [`Feed`]s, without ever blocking the node.
///
/// Each item is stored once, until every subscriber has read it. A subscriber that falls behind by more than
/// the capacity loses the oldest items and receives [`FeedItem::Lagged`], which does not affect the other
/// subscribers.
///
/// There is nothing to close. A feed yields its remaining items and ends when its node stops or fails, or
/// when the sender is dropped.
///
/// # Examples
///
/// ```
/// use devts::FeedItem;
/// use devts::toolkit::FeedSender;
///
/// #[derive(Default)]
/// struct Shop { sales: FeedSender<u32> }
/// # #[devts::node("shop")] impl devts::Node for Shop {}
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let process = devts::Process::new(());
/// let node = process.join(Shop::default()).await?;
/// let mut sales = node.with(|shop, cx| shop.sales.subscribe(cx)).await?;
/// node.with(|shop, _| shop.sales.send(7)).await?;
/// node.stop().await?;
///
/// assert_eq!(sales.next().await, Some(FeedItem::Item(7)));
/// assert_eq!(sales.next().await, None);
/// # Ok(()) }) }
/// ```
pub struct FeedSender<T> {
    /// Subscribers on several threads clone the same item. The mutex spares the item from being `Sync`.
    ring: Arc<FeedRing<Mutex<T>>>,
    /// The node of the feeds that were created without one.
    attached: Arc<OnceLock<Cluster>>,
}

impl<T: Clone + Send + 'static> FeedSender<T> {
    /// Creates a sender whose subscribers may fall behind by `capacity` items. The default is 1024.
    ///
    /// If the items differ much in size, pass a number of bytes and use
    /// [`send_weighted`](FeedSender::send_weighted).
    pub fn new(capacity: usize) -> FeedSender<T> {
        FeedSender { ring: Arc::new(FeedRing::new(capacity)), attached: Arc::default() }
    }

    /// Returns a feed that starts with the next item, and ends when `node` stops.
    ///
    /// With [`Builder::data`](crate::Builder::data), the feed holds each item back until the events that the
    /// node emitted before it are persisted. Emit first and send afterwards, and a subscriber never sees a
    /// change that a power loss could undo.
    pub fn subscribe(&self, node: &Cluster) -> Feed<T> {
        self.feed(Arc::new(node.clone().into()))
    }

    /// Like [`subscribe`](FeedSender::subscribe) where no [`Cluster`] is available, for example before the
    /// node has joined.
    ///
    /// The feed belongs to no node until [`attach`](FeedSender::attach) is called. Until then it holds no
    /// item back, and ends only when the sender is dropped. A sender that is a field of the node is dropped
    /// when the node stops.
    pub fn subscribe_unattached(&self) -> Feed<T> {
        self.feed(self.attached.clone())
    }

    /// Makes `node` the node of all feeds from [`subscribe_unattached`](FeedSender::subscribe_unattached),
    /// including future ones. Only the first call has an effect.
    pub fn attach(&self, node: &Cluster) {
        if self.attached.set(node.clone()).is_ok() {
            self.ring.wake(); // so that waiting feeds start to wait for the node's stop too
        }
    }

    fn feed(&self, node: Arc<OnceLock<Cluster>>) -> Feed<T> {
        let mut reader = self.ring.subscribe();
        let source = move |last, cx: &Context<'_>| {
            reader.poll_next(last, cx, |item| FeedItem::Item(lock(item).clone()))
        };
        Feed::ending_with_node(Box::new(source), node)
    }

    /// Sends an item to all current subscribers. Returns how many older items were dropped to fit it,
    /// counting each item once for every subscriber that had not read it.
    pub fn send(&self, item: T) -> u64 {
        self.send_weighted(item, 1)
    }

    /// Like [`send`](FeedSender::send), for an item that uses `weight` units of the capacity, and at least
    /// one. A single item that exceeds the capacity is still delivered.
    pub fn send_weighted(&self, item: T, weight: usize) -> u64 {
        // The upper limit keeps the sum of the weights from overflowing.
        self.ring.push(Mutex::new(item), weight.clamp(1, u32::MAX as usize / 2))
    }

    /// Reports to all current subscribers that `count` items are missing at this point, as
    /// [`FeedItem::Lagged`]. Use it when a snapshot has replaced the state.
    pub fn skip(&self, count: u64) {
        self.ring.skip(count);
    }

    /// Returns the number of feeds that have not been dropped.
    pub fn subscribers(&self) -> usize {
        self.ring.subscribers()
    }
}

/// Returns the total weight of the items that some subscriber has yet to read.
pub fn buffered_weight<T>(sender: &FeedSender<T>) -> usize {
    sender.ring.bytes()
}

/// Drops those items, and counts them like [`FeedSender::send`]. Their subscribers get `Lagged`.
pub fn clear_buffer<T>(sender: &FeedSender<T>) -> u64 {
    sender.ring.clear()
}

/// Returns whether feeds should end, because they may be what keeps the server of a stopping process running.
pub fn are_subscriptions_closed(node: &Cluster) -> bool {
    node.core.subscriptions_closed.is_set()
}

impl<T: Clone + Send + 'static> Default for FeedSender<T> {
    fn default() -> FeedSender<T> {
        FeedSender::new(DEFAULT_CAPACITY)
    }
}

impl<T> Drop for FeedSender<T> {
    fn drop(&mut self) {
        self.ring.close();
    }
}

impl<T> fmt::Debug for FeedSender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FeedSender").field("subscribers", &self.ring.subscribers()).finish_non_exhaustive()
    }
}
