//! What the remote clients of a store and of a `Kv` have in common: the size of pages, and watching keys over
//! a channel.

use bytes::Bytes;
use devts::errors::ChannelError;
use devts::{Channel, Feed, FeedItem};
use futures_util::future::select;
use serde::{Deserialize, Serialize};
use std::pin::pin;
use std::time::Duration;

/// The approximate size of one page of a scan, in bytes.
pub const PAGE_BYTES: usize = 1 << 20;
/// The delay before a request to a busy node is retried.
pub const RETRY_DELAY: Duration = Duration::from_millis(100);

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

/// Forwards changes to a remote watcher until the channel closes. The watcher never sends, so `recv` only
/// detects the close.
pub async fn forward_changes<T>(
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
    select(pin!(forward), pin!(channel.recv())).await;
}

/// Wraps the watcher's end of the channel that [`forward_changes`] writes to.
pub fn receive_changes(channel: Channel<(), WatchMessage>) -> RemoteChanges {
    RemoteChanges(channel)
}

/// A stream of changes from [`RemoteStore::watch`](crate::RemoteStore::watch) or `RemoteKv::watch`.
#[derive(Debug)]
pub struct RemoteChanges(Channel<(), WatchMessage>);

impl RemoteChanges {
    /// Waits for the next change.
    ///
    /// # Errors
    ///
    /// Returns `PeerGone`, not `None`, if the watched node has stopped or failed. Watch another node in that
    /// case.
    pub async fn next(&mut self) -> Result<Option<FeedItem<Change>>, ChannelError> {
        let message = self.0.recv().await?;
        Ok(message.map(|message| match message {
            WatchMessage::Changed(key, value) => FeedItem::Item(Change { key, value }),
            WatchMessage::Lagged(count) => FeedItem::Lagged(count),
        }))
    }
}
