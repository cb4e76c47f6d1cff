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
/// * A message could not be decoded as a `T`. This is also logged.
/// * This instance fell behind a publisher, which skipped messages of this topic. Busy topics are skipped
///   first.
/// * This instance missed messages of unknown topics, for example during a partition.
/// * Another instance failed, so its last messages may be lost, or a failed instance returned or was
///   replaced.
///
/// In the last two cases all subscribers get `Lagged`, whatever their topic, and its count is only an
/// estimate.
///
/// One loss can go unreported: that of messages which an instance publishes while it is cut off from the
/// subscriber, if it exits before the partition heals.
///
/// # Examples
///
/// Invalidate a local cache on all instances:
///
/// ```no_run
/// use devts_nodes::{FeedItem, HubHandle};
/// use std::collections::BTreeMap;
/// use std::sync::Mutex;
///
/// async fn invalidate(hub: &HubHandle, prices: &Mutex<BTreeMap<String, u64>>) {
///     let mut changes = hub.subscribe::<String>("prices/changed");
///     while let Some(change) = changes.next().await {
///         let mut prices = prices.lock().expect("no thread panics under the lock");
///         match change {
///             FeedItem::Item(product) => _ = prices.remove(&product),
///             FeedItem::Lagged(_) => prices.clear(), // any product may have changed
///         }
///     }
/// }
/// ```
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
