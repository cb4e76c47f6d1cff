//! [`Subscription`], which decodes the messages of one topic in the subscriber's task.

use crate::parts::subscribers::{Subscriber, Subscribers};
use crate::parts::value::{Encoded, Value};
use crate::sync::feed::FeedItem;
use futures_util::{Stream, StreamExt};
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// Subscribes to the topics of a [`Broadcast`](super::Broadcast) from any task, without a turn. Created by
/// [`Broadcast::subscriptions`](super::Broadcast::subscriptions). Cheap to clone.
pub struct Subscriptions<T> {
    subscribers: Arc<Subscribers<Encoded>>,
    message: PhantomData<fn() -> T>,
}

impl<T> Subscriptions<T> {
    pub(super) fn new(subscribers: Arc<Subscribers<Encoded>>) -> Subscriptions<T> {
        Subscriptions { subscribers, message: PhantomData }
    }

    /// Subscribes to the messages that are published to `topic` from now on. If the node has stopped, the
    /// subscription ends at once.
    pub fn subscribe(&self, topic: &str) -> Subscription<T> {
        Subscription { subscriber: self.subscribers.subscribe(topic.into()), message: PhantomData }
    }
}

impl<T> Clone for Subscriptions<T> {
    fn clone(&self) -> Subscriptions<T> {
        Subscriptions::new(self.subscribers.clone())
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
/// * This member missed messages, because it was overloaded or partitioned from their publisher.
/// * Another member failed, so its last messages may be lost, or a failed member returned or was replaced.
///
/// In the last two cases all subscribers get `Lagged`, whatever their topic, and its count is only an
/// estimate.
#[must_use = "dropping a subscription unsubscribes"]
pub struct Subscription<T> {
    subscriber: Subscriber<Encoded>,
    message: PhantomData<fn() -> T>,
}

impl<T: Value> Subscription<T> {
    /// Waits for the next message. Returns `None` once the node has stopped and all messages have been read.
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
        let next = ready!(self.subscriber.feed.poll_next_unpin(cx));
        Poll::Ready(next.map(|item| match item {
            FeedItem::Item(encoded) => T::from_encoded(&encoded).map_or(FeedItem::Lagged(1), FeedItem::Item),
            FeedItem::Lagged(count) => FeedItem::Lagged(count),
        }))
    }
}

impl<T> fmt::Debug for Subscription<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("topic", &self.subscriber.topic).finish_non_exhaustive()
    }
}
