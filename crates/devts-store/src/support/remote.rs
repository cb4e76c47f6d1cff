//! What the remote clients of a store and of a `Kv` have in common: the size of pages, and watching keys over
//! a channel.

use super::logging::escape_controls;
use super::supervision::until_unfit;
use bytes::Bytes;
use devts::errors::{ChannelError, RequestError};
use devts::{Channel, Cluster, Event, Feed, FeedItem, NodeId};
use futures_util::future::select;
use serde::{Deserialize, Serialize};
use std::pin::pin;
use std::time::Duration;

const LOG_TARGET: &str = "devts::node";

/// The approximate size of one page of a scan, in bytes.
pub const PAGE_BYTES: usize = 1 << 20;
/// The delay before a request to a busy node is retried.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A change of a key's value that readers can see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: String,
    /// The new value, or `None` if the key was deleted.
    pub value: Option<Bytes>,
}

/// A message on the channel of a remote watcher.
#[derive(Debug, Serialize, Deserialize)]
pub enum WatchMessage {
    Changed(String, Option<Bytes>),
    Lagged(u64),
}

/// Forwards changes to a remote watcher until the channel closes, or until `node` may be missing changes
/// because it is unfit or has some `other_problem`.
///
/// The channel is then dropped without being closed. The watcher gets `PeerGone` as after a crash, on which
/// the clients of all releases watch again.
pub async fn forward_changes<T>(
    node: Cluster,
    other_problem: fn(&Cluster) -> Option<&'static str>,
    mut changes: Feed<T>,
    channel: Channel<WatchMessage, ()>,
    to_change: impl Fn(T) -> Change,
) {
    let forward = async {
        while let Some(item) = changes.next().await {
            let message = match item {
                FeedItem::Item(change) => {
                    let Change { key, value } = to_change(change);
                    WatchMessage::Changed(key, value)
                }
                FeedItem::Lagged(count) => WatchMessage::Lagged(count),
            };
            if channel.send(message).await.is_err() {
                return;
            }
        }
    };
    let supervise = async {
        let reason = until_unfit(&node, other_problem).await;
        let text = format!("this `{}` node ends its remote watches, because {reason}", node.kind());
        #[expect(clippy::disallowed_methods, reason = "the node may be a `Kv`, and the line names its kind")]
        devts::toolkit::warn_throttled(&node, LOG_TARGET, "watches", escape_controls(&text));
    };
    // The watcher never sends, so `recv` only detects the close.
    select(pin!(forward), select(pin!(channel.recv()), pin!(supervise))).await;
}

/// Opens the watcher's end of the channel that [`forward_changes`] writes to.
///
/// A node handles calls in order, so any response to a `probe` proves that the watcher is registered.
///
/// # Errors
///
/// Fails if the channel cannot be opened, and with `PeerGone` if `node` does not respond within `timeout`.
pub async fn receive_changes<P: Event>(
    client: &Cluster,
    node: NodeId,
    request: impl Event,
    probe: fn() -> P,
    timeout: Duration,
) -> Result<RemoteChanges, ChannelError> {
    use RequestError::{Busy, Full, Timeout, Unreachable};
    let changes = RemoteChanges(client.open(node, request).await?);
    let deadline = client.now().saturating_add(timeout);
    while let Some(remaining) = deadline.checked_sub(client.now()) {
        let response = client.request(node, probe()).timeout(remaining).await.map(drop);
        if !matches!(response, Err(Busy { .. } | Full { .. } | Timeout { .. } | Unreachable { .. })) {
            return Ok(changes); // the channel reports a node that has gone
        }
        client.sleep(RETRY_DELAY).await;
    }
    Err(ChannelError::PeerGone { peer: node })
}

/// A stream of changes from [`RemoteStore::watch`](crate::RemoteStore::watch) or `RemoteKv::watch`.
#[derive(Debug)]
pub struct RemoteChanges(Channel<(), WatchMessage>);

impl RemoteChanges {
    /// Waits for the next change.
    ///
    /// # Errors
    ///
    /// Returns `PeerGone`, not `None`, if the watched node has stopped or failed. A node also ends its
    /// watches if it may be missing changes for several seconds: it cannot serve, hangs, has a full disk, or
    /// belongs to a store and knows no leader. In each case, watch again and then read the keys.
    pub async fn next(&mut self) -> Result<Option<FeedItem<Change>>, ChannelError> {
        let message = self.0.recv().await?;
        Ok(message.map(|message| match message {
            WatchMessage::Changed(key, value) => FeedItem::Item(Change { key, value }),
            WatchMessage::Lagged(count) => FeedItem::Lagged(count),
        }))
    }
}
