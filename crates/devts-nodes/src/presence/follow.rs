//! [`PresenceFeed`]: a snapshot of a topic, followed by its changes.

use super::entry::{PresenceEvent, convert_change};
use crate::hub::error::{NAME_MAX, check_len};
use crate::hub::node::Hub;
use devts::NodeHandle;
use devts::parts::Change;
use devts::toolkit::warn_throttled;
use futures_util::stream::{BoxStream, empty, iter, once};
use futures_util::{Stream, StreamExt};
use serde::de::DeserializeOwned;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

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
    changes: BoxStream<'static, Change<M>>,
    topic: Arc<str>,
}

/// Follows a topic once the stream is first polled. The stream is empty if the hub is stopping by then.
fn changes<M>(node: NodeHandle<Hub>, topic: Arc<str>) -> BoxStream<'static, Change<M>>
where
    M: DeserializeOwned + Clone + Send + Sync + 'static,
{
    if let Err(error) = check_len("topic", &*topic, NAME_MAX) {
        let start: String = topic.chars().take(40).collect();
        let text = format!("cannot follow the presence of the topic that starts with {start:?}: {error}");
        warn_throttled(&node, module_path!(), "invalid topic", text);
        return empty().boxed();
    }
    let followed = once(node.with(move |hub, _| hub.topics.owned.follow_as(&topic)));
    followed.flat_map(|followed| iter(followed.ok().and_then(Result::ok))).flatten().fuse().boxed()
}

impl<M: DeserializeOwned + Clone + Send + Sync + 'static> PresenceFeed<M> {
    pub(super) fn new(node: NodeHandle<Hub>, topic: Arc<str>) -> PresenceFeed<M> {
        PresenceFeed { changes: changes(node, topic.clone()), topic }
    }

    /// Waits for the next item. Returns `None` once the hub has stopped or the process
    /// [waits for its server to exit](devts::Process::shutdown_signal).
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
        self.changes.poll_next_unpin(cx).map(|next| next.map(convert_change))
    }
}

impl<M> fmt::Debug for PresenceFeed<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PresenceFeed").field("topic", &self.topic).finish_non_exhaustive()
    }
}
