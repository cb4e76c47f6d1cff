//! [`Broadcast`]: best-effort messages to the subscribers on all members of a kind.

pub(super) mod router;
pub(super) mod skipped;
pub(super) mod subscription;

use super::error::{PartError, checked_name};
use super::value::{Value, encode};
use router::Router;
use std::fmt;
use std::marker::PhantomData;
use subscription::{Subscription, Subscriptions};

/// A [part](super) that sends messages of type `T` to the subscribers of a topic, on all members of its kind.
///
/// A publisher waits for no member and no subscriber, and messages are not stored. A message can therefore be
/// lost, but a loss is reported: see [`Subscription`].
///
/// # Examples
///
/// ```
/// use devts::FeedItem;
/// use devts::parts::Broadcast;
///
/// #[derive(Default)]
/// struct Shop {
///     prices: Broadcast<u64>,
/// }
///
/// #[devts::node("shop", parts(prices = "shop.prices"))]
/// impl devts::Node for Shop {}
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let process = devts::Process::new(());
/// let node = process.join(Shop::default()).await?;
/// let mut tea = node.with(|shop, _| shop.prices.subscribe("tea")).await??;
/// node.with(|shop, _| shop.prices.publish("tea", &450)).await??;
/// assert_eq!(tea.next().await, Some(FeedItem::Item(450)));
/// # Ok(node.stop().await?) }) }
/// ```
pub struct Broadcast<T> {
    pub(super) router: Router,
    message: PhantomData<fn(T) -> T>,
}

/// The counters of a [`Broadcast`] on this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BroadcastStats {
    /// The current number of subscriptions.
    pub subscriptions: u64,
    /// The messages that this member has published.
    pub published: u64,
    /// How often this member may have missed messages.
    pub gaps: u64,
    /// The messages that were dropped for slow subscribers.
    pub dropped: u64,
    /// The messages that could not be decoded.
    pub undecodable: u64,
}

impl<T: Value> Broadcast<T> {
    /// Queues a message for the subscribers of `topic` on this member, and sends it to all other members.
    ///
    /// While the node [replays](crate::Context::is_replay) its journal, this does nothing, like `send`.
    ///
    /// # Errors
    ///
    /// * [`PartError::TooLarge`] if the topic exceeds 1 KiB, or the encoded message 256 KiB.
    /// * [`PartError::Encode`] if the message cannot be encoded.
    /// * [`PartError::NotStarted`] if the part is not registered.
    /// * [`PartError::Turn`] if the node's `stopping` hook has completed.
    pub fn publish(&mut self, topic: &str, message: &T) -> Result<(), PartError> {
        self.router.publish(checked_name("topic", topic)?, encode("message", message)?)
    }

    /// Subscribes to the messages that are published to `topic` from now on, on any member. Topics are
    /// compared exactly, without wildcards.
    ///
    /// # Errors
    ///
    /// * [`PartError::TooLarge`] if the topic exceeds 1 KiB.
    /// * [`PartError::NotStarted`] if the part is not registered, or the node has not joined.
    pub fn subscribe(&self, topic: &str) -> Result<Subscription<T>, PartError> {
        self.subscriptions()?.try_subscribe(topic)
    }

    /// Returns a value with which tasks can subscribe without waiting for a turn.
    ///
    /// # Errors
    ///
    /// Returns [`PartError::NotStarted`] if the part is not registered, or the node has not joined.
    pub fn subscriptions(&self) -> Result<Subscriptions<T>, PartError> {
        self.router.handle().map(|handle| Subscriptions::new(self.router.subscribers.clone(), handle))
    }

    /// Returns the part's counters, for example to publish them with
    /// [`set_gauge`](crate::Cluster::set_gauge).
    pub fn stats(&self) -> BroadcastStats {
        self.router.stats()
    }
}

impl<T> Default for Broadcast<T> {
    fn default() -> Broadcast<T> {
        Broadcast { router: Router::default(), message: PhantomData }
    }
}

impl<T> fmt::Debug for Broadcast<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Broadcast").field(&self.router.stats()).finish()
    }
}
