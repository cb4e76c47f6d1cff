//! [`Subscription`], which decodes the messages of one topic in the subscriber's task.

use crate::api::cluster::Cluster;
use crate::node_core::Core;
use crate::parts::error::{PartError, check_name};
use crate::parts::handle::LOG_TARGET;
use crate::parts::subscribers::{Subscriber, Subscribers};
use crate::parts::value::{Encoded, Value};
use crate::sync::feed::FeedItem;
use crate::traces::{SpanKind, WorkSpan};
use futures_util::{Stream, StreamExt};
use log::Level;
use std::fmt;
use std::marker::PhantomData;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

static MESSAGE: SpanKind<1> = SpanKind::new(LOG_TARGET, "message", ["topic"]);

/// A message that is queued for the local subscribers.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    pub(super) value: Encoded,
    /// The context of the publisher's trace.
    pub(super) trace: Option<Arc<str>>,
}

/// Subscribes to the topics of a [`Broadcast`](super::Broadcast) from any task, without a turn. Created by
/// [`Broadcast::subscriptions`](super::Broadcast::subscriptions). Cheap to clone.
pub struct Subscriptions<T> {
    subscribers: Arc<Subscribers<Message>>,
    /// Only for logging. The reference is weak, so that the node itself can hold this value.
    core: AssertUnwindSafe<Weak<Core>>,
    message: PhantomData<fn() -> T>,
}

impl<T> Subscriptions<T> {
    pub(super) fn new(subscribers: Arc<Subscribers<Message>>, node: &Cluster) -> Subscriptions<T> {
        Subscriptions {
            subscribers,
            core: AssertUnwindSafe(Arc::downgrade(&node.core)),
            message: PhantomData,
        }
    }

    /// Subscribes to the messages that are published to `topic` from now on. If the node has stopped, the
    /// subscription ends at once.
    ///
    /// If the topic is invalid, the error is logged and the subscription ends at once. To handle the error,
    /// use [`try_subscribe`](Subscriptions::try_subscribe).
    pub fn subscribe(&self, topic: &str) -> Subscription<T> {
        self.try_subscribe(topic).unwrap_or_else(|error| {
            if let Some(core) = self.core.upgrade() {
                let start: String = topic.chars().take(40).collect();
                let text = format!("cannot subscribe to the topic that starts with {start:?}: {error}");
                core.log_problem(Level::Error, LOG_TARGET, "invalid topic", text);
            }
            Subscription::new(Subscribers::ended())
        })
    }

    /// Like [`subscribe`](Subscriptions::subscribe), but returns the error for an invalid topic.
    ///
    /// # Errors
    ///
    /// Returns [`PartError::TooLarge`] if the topic exceeds 1 KiB.
    pub fn try_subscribe(&self, topic: &str) -> Result<Subscription<T>, PartError> {
        check_name("topic", topic).map(|()| Subscription::new(self.subscribers.subscribe(topic.into())))
    }
}

impl<T> Clone for Subscriptions<T> {
    fn clone(&self) -> Subscriptions<T> {
        let core = AssertUnwindSafe(self.core.0.clone());
        Subscriptions { subscribers: self.subscribers.clone(), core, message: PhantomData }
    }
}

impl<T> fmt::Debug for Subscriptions<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscriptions").finish_non_exhaustive()
    }
}

/// The messages of one topic of a [`Broadcast`](super::Broadcast), from all members including this one.
/// Dropping it unsubscribes.
///
/// Messages from one member arrive in the order in which it published them, at most once.
///
/// # Missed messages
///
/// A subscriber never slows down a publisher. Instead, [`FeedItem::Lagged`] reports that it may have missed
/// messages, and should reload whatever it derives from them:
///
/// * 4 MiB of messages were queued for this subscriber, and the oldest were dropped.
/// * A message could not be decoded as a `T`. This is also logged.
/// * This member fell behind a publisher, which skipped messages of this topic. Busy topics are skipped
///   first.
/// * This member missed messages of unknown topics, for example during a partition.
/// * Another member failed, so its last messages may be lost, or a failed member returned or was replaced.
///
/// In the last two cases all subscribers get `Lagged`, whatever their topic, and its count is only an
/// estimate.
#[must_use = "dropping a subscription unsubscribes"]
pub struct Subscription<T> {
    subscriber: Subscriber<Message>,
    /// The trace context of the latest item.
    trace: Option<Arc<str>>,
    message: PhantomData<fn() -> T>,
}

impl<T> Subscription<T> {
    fn new(subscriber: Subscriber<Message>) -> Subscription<T> {
        Subscription { subscriber, trace: None, message: PhantomData }
    }

    /// Creates a span in which to handle the item that was read last. It continues the trace in which the
    /// message was published, or starts a new one. See [`traces`](crate::traces) for the setup.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn show(price: devts::FeedItem<u64>) {}
    /// async fn watch(mut prices: devts::parts::Subscription<u64>) {
    ///     while let Some(price) = prices.next().await {
    ///         prices.span().instrument(show(price)).await;
    ///     }
    /// }
    /// ```
    pub fn span(&self) -> WorkSpan {
        MESSAGE.resume(self.trace.as_deref().unwrap_or_default(), [&self.subscriber.topic])
    }
}

impl<T: Value> Subscription<T> {
    /// Waits for the next message. Returns `None` after the last one, once the node has stopped or the
    /// process [waits for its server to exit](crate::Process::shutdown_signal).
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. No message is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<FeedItem<T>> {
        StreamExt::next(self).await
    }
}

impl<T: Value> Stream for Subscription<T> {
    type Item = FeedItem<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<FeedItem<T>>> {
        let next = ready!(self.subscriber.poll_next(cx));
        self.trace = None;
        Poll::Ready(next.map(|item| match item {
            FeedItem::Item(Message { value, trace }) => {
                self.trace = trace;
                T::from_encoded(&value).map_or(FeedItem::Lagged(1), FeedItem::Item)
            }
            FeedItem::Lagged(count) => FeedItem::Lagged(count),
        }))
    }
}

impl<T> fmt::Debug for Subscription<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("topic", &self.subscriber.topic).finish_non_exhaustive()
    }
}
