//! `HubHandle`: the entry point to rate limits, presence and topics.

use crate::hub::error::{HubError, NAME_MAX, check_len};
use crate::hub::node::Hub;
use crate::presence::Presence;
use crate::rate_limit::RateLimiter;
use crate::topics::Subscription;
use devts::__private::ErasedFuture;
use devts::parts::Encoded;
use devts::{Cluster, NodeHandle};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// A handle to a [`Hub`] node, for use from any task. Cheap to clone.
///
/// Messages and presence metadata are ordinary serde types. They are encoded in CBOR with their field names,
/// so a rolling upgrade can add a field that is marked `#[serde(default)]`.
///
/// # Examples
///
/// ```
/// use devts_nodes::{FeedItem, Hub, HubHandle};
/// use serde::{Deserialize, Serialize};
/// use std::time::Duration;
///
/// #[derive(Clone, Serialize, Deserialize)]
/// struct Said { user: String, text: String }
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// let process = devts::Process::temporary()?;
/// let hub = HubHandle::from(process.join(Hub::default()).await?);
/// let _online = hub.presence("room/7").track("ada", &()).await?;
/// let mut lines = hub.subscribe::<Said>("room/7");
///
/// if hub.rate_limiter("chat", 10, Duration::from_secs(1)).check("ada").await?.is_allowed() {
///     hub.publish("room/7", Said { user: "ada".into(), text: "hello".into() }).await?;
/// }
/// assert!(matches!(lines.next().await, Some(FeedItem::Item(said)) if said.text == "hello"));
/// # process.stop().await }) }
/// ```
#[derive(Clone, Debug)]
pub struct HubHandle {
    node: NodeHandle<Hub>,
}

impl From<NodeHandle<Hub>> for HubHandle {
    fn from(node: NodeHandle<Hub>) -> HubHandle {
        HubHandle { node }
    }
}

impl HubHandle {
    /// Returns the underlying node handle, which can list the members and stop the node.
    pub fn node(&self) -> &NodeHandle<Hub> {
        &self.node
    }

    /// Returns a limiter that allows each key a burst of `limit` checks, and then `limit` per `period`.
    ///
    /// Limiters with the same name, limit and period share their permits, on all instances. See
    /// [`RateLimiter`] for the guarantees and an example.
    #[must_use]
    pub fn rate_limiter(&self, name: impl Into<String>, limit: u32, period: Duration) -> RateLimiter {
        RateLimiter::new(Cluster::clone(&self.node), name.into(), limit, period)
    }

    /// Returns the presence of a topic. It is independent of the messages of a topic with the same name. See
    /// [`Presence`] for an example.
    #[must_use]
    pub fn presence(&self, topic: impl AsRef<str>) -> Presence {
        Presence::new(self.node.clone(), topic.as_ref())
    }

    /// Subscribes to the messages that are published to `topic` from now on, on any instance.
    ///
    /// The subscription is in effect when this method returns. Topics are compared exactly, without
    /// wildcards. See [`Subscription`] for the guarantees and an example.
    ///
    /// If the topic exceeds 1 KiB, the error is logged and the subscription ends at once. For topics that
    /// contain user input, prefer [`try_subscribe`](HubHandle::try_subscribe).
    pub fn subscribe<T>(&self, topic: impl AsRef<str>) -> Subscription<T>
    where
        T: DeserializeOwned + Clone + Send + Sync + 'static,
    {
        Subscription::new(Hub::subscribe(&self.node, topic.as_ref()))
    }

    /// Like [`subscribe`](HubHandle::subscribe), but returns the error for an invalid topic.
    ///
    /// ```no_run
    /// # async fn example(hub: devts_nodes::HubHandle, room: &str) -> devts::Result {
    /// let lines = hub.try_subscribe::<String>(format!("room/{room}"))?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`HubError::TooLarge`] if the topic exceeds 1 KiB.
    pub fn try_subscribe<T>(&self, topic: impl AsRef<str>) -> Result<Subscription<T>, HubError>
    where
        T: DeserializeOwned + Clone + Send + Sync + 'static,
    {
        let topic = topic.as_ref();
        check_len("topic", topic, NAME_MAX).map(|()| self.subscribe(topic))
    }

    /// Publishes a message to the subscribers of `topic` on all instances, including this one.
    ///
    /// `Ok` means that the message is queued for the local subscribers. The call waits for no other instance,
    /// and the message is not stored. [`Subscription`] explains when a missed message is reported. See the
    /// [example](HubHandle#examples).
    ///
    /// The backlog of a busy topic waits in a queue of its own, which rate limit checks overtake. A publisher
    /// that saturates a link delays them by about 30 ms, or by the time that the link needs for 64 KiB and
    /// one message if that is longer.
    ///
    /// # Errors
    ///
    /// * [`HubError::TooLarge`] if the topic exceeds 1 KiB, or the encoded message 256 KiB.
    /// * [`HubError::Encode`] if the message cannot be encoded.
    /// * [`HubError::Turn`] if the hub is stopping.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the message is either published as usual or not at all.
    pub async fn publish<T>(&self, topic: impl AsRef<str>, message: T) -> Result<(), HubError>
    where
        T: Serialize + DeserializeOwned,
    {
        let message = Encoded::new(&message).map_err(HubError::Encode)?;
        self.publish_encoded(topic.as_ref().to_owned(), message).await
    }

    #[inline(never)]
    fn publish_encoded(&self, topic: String, message: Encoded) -> ErasedFuture<'_, Result<(), HubError>> {
        ErasedFuture::new(async move {
            let turn = self.node.with(move |hub, _| hub.topics.broadcast.publish(&topic, &message));
            turn.await?.map_err(HubError::of_part)
        })
    }
}
