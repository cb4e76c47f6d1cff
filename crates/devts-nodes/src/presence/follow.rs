//! [`PresenceFeed`]: a snapshot of a topic, followed by its changes.

use super::entry::{Decoder, PresenceEvent};
use crate::hub::node::Hub;
use crate::hub::presence::index::{Change, Keys};
use crate::hub::support::subscribers::Subscriber;
use devts::{FeedItem, NodeHandle};
use futures_util::stream::{BoxStream, unfold};
use futures_util::{Stream, StreamExt};
use serde::de::DeserializeOwned;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// The entries of a topic, followed by every change to them. Created by
/// [`Presence::follow`](super::Presence::follow).
///
/// Applying the items in order always gives a list that this instance has had: no change is lost or repeated
/// between a snapshot and the changes after it. A subscriber that falls 4 MiB behind gets a new snapshot.
///
/// # Examples
///
/// ```no_run
/// use devts_nodes::presence::PresenceEvent;
///
/// # async fn example(hub: devts_nodes::HubHandle) {
/// let mut events = hub.presence("room/7").follow::<String>();
/// while let Some(event) = events.next().await {
///     match event {
///         PresenceEvent::Snapshot(roster) => println!("online: {:?}", roster.keys()),
///         PresenceEvent::Joined { key, is_first: true, .. } => println!("{key} came online"),
///         PresenceEvent::Left { key, is_last: true, .. } => println!("{key} went offline"),
///         _ => {} // another tab, or new metadata
///     }
/// }
/// # }
/// ```
#[must_use = "a feed does nothing unless it is read"]
pub struct PresenceFeed<M> {
    items: BoxStream<'static, Item>,
    node: NodeHandle<Hub>,
    topic: Arc<str>,
    meta: PhantomData<fn() -> M>,
}

/// A [`PresenceEvent`] with its metadata still encoded.
enum Item {
    Snapshot(Keys),
    Change(Change),
}

fn items(node: NodeHandle<Hub>, topic: Arc<str>) -> BoxStream<'static, Item> {
    unfold(None, move |subscriber| next_item(node.clone(), topic.clone(), subscriber)).fuse().boxed()
}

async fn next_item(
    node: NodeHandle<Hub>,
    topic: Arc<str>,
    subscriber: Option<Subscriber<Change>>,
) -> Option<(Item, Option<Subscriber<Change>>)> {
    if let Some(mut subscriber) = subscriber
        && let FeedItem::Item(change) = subscriber.feed.next().await?
    {
        return Some((Item::Change(change), Some(subscriber)));
    }
    // This is the first item, or the subscriber has lagged. Listing and subscribing share one turn, so no
    // change can fall between them.
    let restart = node.with(move |hub, cx| {
        let index = hub.current_presence(cx);
        (Item::Snapshot(index.list(&topic)), Some(index.subscribe(topic)))
    });
    restart.await.ok()
}

impl<M: DeserializeOwned + Clone + Send + Sync + 'static> PresenceFeed<M> {
    pub(super) fn new(node: NodeHandle<Hub>, topic: Arc<str>) -> PresenceFeed<M> {
        PresenceFeed { items: items(node.clone(), topic.clone()), node, topic, meta: PhantomData }
    }

    /// Waits for the next item. Returns `None` once the hub has stopped.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. No item is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<PresenceEvent<M>> {
        StreamExt::next(self).await
    }
}

impl<M: DeserializeOwned + Clone + Send + Sync + 'static> Stream for PresenceFeed<M> {
    type Item = PresenceEvent<M>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<PresenceEvent<M>>> {
        let next = ready!(self.items.poll_next_unpin(cx));
        let decoder = Decoder { cluster: &self.node, topic: &self.topic };
        Poll::Ready(next.map(|item| match item {
            Item::Snapshot(keys) => PresenceEvent::Snapshot(decoder.roster(keys)),
            Item::Change(change) => decoder.event(change),
        }))
    }
}

impl<M> fmt::Debug for PresenceFeed<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PresenceFeed").field("topic", &self.topic).finish_non_exhaustive()
    }
}
