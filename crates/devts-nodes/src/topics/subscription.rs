//! [`Subscription`], which decodes the messages of one topic in the subscriber's task.

use devts::FeedItem;
use devts::parts::{self, Encoded};
use devts::traces::WorkSpan;
use futures_util::{Stream, StreamExt};
use serde::de::DeserializeOwned;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// The messages of one topic, from all instances including this one. Created by
/// [`HubHandle::subscribe`](crate::HubHandle::subscribe). Dropping it unsubscribes.
///
/// Messages from one instance arrive in the order in which it published them, at most once. Each message is
/// decoded once per process and type, and cloned for each subscriber.
///
/// # Missed messages
///
/// A subscriber never slows down a publisher. Instead, [`FeedItem::Lagged`] reports that it may have missed
/// messages, and should reload whatever it derives from them:
///
/// * 4 MiB of messages were queued for this subscriber, and the oldest were dropped.
/// * A message could not be decoded as a `T`. This is also logged and counted.
/// * This instance fell a few MiB behind a publisher, which skipped messages of this topic. Busy topics are
///   skipped first.
/// * This instance missed messages of unknown topics, for example during a partition, or messages of more
///   than 32 topics in a row.
/// * Another instance failed, so its last messages may be lost, or a failed instance returned or was
///   replaced.
///
/// In the last two cases all subscribers get `Lagged`, whatever their topic, and its count is only an
/// estimate.
///
/// One loss can go unreported: that of messages which an instance publishes while it is cut off from the
/// subscriber, if it exits before the partition heals.
///
/// # Stopping
///
/// During a graceful stop, subscriptions to topics and presence end if the server is still running 2 s after
/// the [shutdown signal](devts::Process::shutdown_signal) and no job is. Otherwise they stay open until their
/// node stops. End other endless responses, such as a `watch`, with `take_until(process.shutdown_signal())`.
///
/// # Examples
///
/// To keep a cache in each instance, publish the key after every write to the database:
///
/// ```rust
/// use devts_nodes::{FeedItem, Services};
/// use std::collections::HashMap;
/// use std::sync::{Arc, Mutex};
///
/// // These stand for your database.
/// async fn select_price(_: &str) -> devts::Result<u64> { Ok(0) }
/// async fn update_price(_: &str, _: u64) -> devts::Result { Ok(()) }
///
/// #[derive(Default)]
/// struct Cache {
///     prices: HashMap<String, u64>,
///     invalidations: u64,
/// }
///
/// fn start_cache(services: &Services) -> Arc<Mutex<Cache>> {
///     let cache = Arc::new(Mutex::new(Cache::default()));
///     let mut changes = services.subscribe::<String>("prices"); // before anything is cached
///     let shared = cache.clone();
///     // Unlike `tokio::spawn`, this also works in the simulator.
///     services.hub().node().spawn(async move {
///         while let Some(change) = changes.next().await {
///             let mut cache = shared.lock().unwrap();
///             cache.invalidations += 1;
///             match change {
///                 FeedItem::Item(product) => _ = cache.prices.remove(&product),
///                 FeedItem::Lagged(_) => cache.prices.clear(),
///             }
///         }
///     });
///     cache
/// }
///
/// async fn price(cache: &Mutex<Cache>, product: &str) -> devts::Result<u64> {
///     let invalidations = {
///         let cache = cache.lock().unwrap();
///         if let Some(price) = cache.prices.get(product) {
///             return Ok(*price);
///         }
///         cache.invalidations
///     };
///     let price = select_price(product).await?;
///     // If an invalidation arrived during the query, the result may already be stale.
///     let mut cache = cache.lock().unwrap();
///     if cache.invalidations == invalidations {
///         cache.prices.insert(product.to_owned(), price);
///     }
///     Ok(price)
/// }
///
/// async fn set_price(services: &Services, product: &str, price: u64) -> devts::Result {
///     update_price(product, price).await?; // commit first, so that a reload gets the new price
///     Ok(services.publish("prices", product.to_owned()).await?)
/// }
/// ```
///
/// Invalidation is asynchronous, and does not cross a partition until that heals. In production, also give
/// the entries a TTL. It bounds how stale they can get during a partition, or if a request is cancelled
/// between the write and `publish`.
#[must_use = "dropping a subscription unsubscribes"]
pub struct Subscription<T> {
    encoded: parts::Subscription<Encoded>,
    message: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned + Clone + Send + Sync + 'static> Subscription<T> {
    pub(crate) fn new(encoded: parts::Subscription<Encoded>) -> Subscription<T> {
        Subscription { encoded, message: PhantomData }
    }

    /// Waits for the next message. Returns `None` after the last one, once the hub has stopped or the
    /// process [waits for its server to exit](devts::Process::shutdown_signal).
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. No message is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<FeedItem<T>> {
        StreamExt::next(self).await
    }

    /// Creates a span in which to handle the item that was read last. It continues the trace in which the
    /// message was published, on any instance, or starts a new one. See [`devts::traces`] for the setup.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn forward(line: devts_nodes::FeedItem<String>) {}
    /// # async fn example(hub: devts_nodes::HubHandle) {
    /// let mut lines = hub.subscribe::<String>("room/7");
    /// while let Some(line) = lines.next().await {
    ///     lines.span().instrument(forward(line)).await;
    /// }
    /// # }
    /// ```
    pub fn span(&self) -> WorkSpan {
        self.encoded.span()
    }
}

impl<T: DeserializeOwned + Clone + Send + Sync + 'static> Stream for Subscription<T> {
    type Item = FeedItem<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<FeedItem<T>>> {
        let next = ready!(self.encoded.poll_next_unpin(cx));
        Poll::Ready(next.map(|item| match item {
            FeedItem::Item(encoded) => encoded.decode().map_or(FeedItem::Lagged(1), FeedItem::Item),
            FeedItem::Lagged(count) => FeedItem::Lagged(count),
        }))
    }
}

impl<T> fmt::Debug for Subscription<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.encoded.fmt(f)
    }
}
