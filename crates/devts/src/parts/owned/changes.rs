//! Entries and their changes as readers see them, with decoded values.

use super::Entries;
use super::index::{ChangeKind, EncodedChange, EntryId};
use super::listing::Listing;
use crate::parts::handle::PartHandle;
use crate::parts::subscribers::Subscriber;
use crate::parts::value::Encoded;
use crate::sync::feed::FeedItem;
use devts_codec::encode::DecodeError;
use futures_util::stream::{BoxStream, unfold};
use futures_util::{Stream, StreamExt};
use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

pub(super) type Decode<T> = fn(&Encoded) -> Result<T, DecodeError>;

/// The keys of a topic, each with at least one entry.
pub type Roster<T> = BTreeMap<String, Vec<Entry<T>>>;

/// One entry of an [`Owned`](super::Owned).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry<T> {
    /// Identifies the entry and its owner.
    pub id: EntryId,
    /// The value, or the reason why it cannot be decoded as a `T`, which is also logged.
    pub value: Result<T, DecodeError>,
}

/// An item of [`Changes`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change<T> {
    /// All current entries, which replace everything that the subscriber has seen so far.
    ///
    /// This is the first item. It is repeated in place of the changes that a slow subscriber has missed.
    Snapshot(Roster<T>),
    /// An entry was inserted, or its owner has returned to the view.
    Added {
        /// The entry's key.
        key: String,
        /// The new entry.
        entry: Entry<T>,
        /// Whether the key has no other entry.
        is_first: bool,
    },
    /// The value of an entry changed.
    Updated {
        /// The entry's key.
        key: String,
        /// The entry with its new value.
        entry: Entry<T>,
    },
    /// The guard of an entry was dropped, or its owner has left the view.
    Removed {
        /// The entry's key.
        key: String,
        /// The entry with its last value.
        entry: Entry<T>,
        /// Whether the key has no other entry.
        is_last: bool,
    },
}

/// The entries of a topic, followed by every change to them. Created by
/// [`Owned::follow`](super::Owned::follow).
///
/// Applying the items in order always gives a list that this member has had: no change is lost or repeated
/// between a snapshot and the changes after it. A subscriber that falls 4 MiB behind gets a new snapshot.
#[must_use = "a stream does nothing unless it is read"]
pub struct Changes<T> {
    items: BoxStream<'static, Change<T>>,
}

/// The state of a [`Changes`].
struct Follower<T> {
    handle: PartHandle<Entries>,
    /// The snapshot that precedes the subscriber's changes, until it has been read.
    snapshot: Option<Listing<T>>,
    subscriber: Subscriber<EncodedChange>,
    decode: Decode<T>,
}

impl<T: Send + 'static> Follower<T> {
    /// Lists a topic and subscribes to it in one turn, so that no change can fall between the two.
    fn start(handle: PartHandle<Entries>, entries: &mut Entries, topic: Arc<str>, decode: Decode<T>) -> Self {
        entries.remove_released();
        let snapshot = Some(entries.index.listing(&topic, &handle, decode));
        Follower { handle, snapshot, subscriber: entries.index.subscribe(topic), decode }
    }

    async fn next(mut self) -> Option<(Change<T>, Self)> {
        loop {
            if let Some(snapshot) = self.snapshot.take() {
                return Some((Change::Snapshot(Box::pin(snapshot.decode()).await), self));
            }
            match poll_fn(|cx| self.subscriber.poll_next(cx)).await? {
                FeedItem::Item(change) => return Some((self.decode_change(&change), self)),
                FeedItem::Lagged(_) => self = Box::pin(self.restart()).await?,
            }
        }
    }

    async fn restart(self) -> Option<Self> {
        let Follower { handle, subscriber, decode, .. } = self;
        let topic = subscriber.topic.clone();
        drop(subscriber);
        let turn = handle.clone().with(move |entries| Follower::start(handle, entries, topic, decode));
        turn.await.ok()
    }

    fn decode_change(&self, change: &EncodedChange) -> Change<T> {
        let key = change.entry.key().to_owned();
        let entry = Entry { id: change.entry.id, value: (self.decode)(&change.value) };
        match change.kind {
            ChangeKind::Added { is_first } => Change::Added { key, entry, is_first },
            ChangeKind::Updated => Change::Updated { key, entry },
            ChangeKind::Removed { is_last } => Change::Removed { key, entry, is_last },
        }
    }
}

impl<T: Send + 'static> Changes<T> {
    pub(super) fn new(
        handle: PartHandle<Entries>,
        entries: &mut Entries,
        topic: Arc<str>,
        decode: Decode<T>,
    ) -> Changes<T> {
        let follower = Follower::start(handle, entries, topic, decode);
        Changes { items: unfold(follower, Follower::next).fuse().boxed() }
    }

    /// Waits for the next item. Returns `None` once the node has stopped.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. No item is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<Change<T>> {
        StreamExt::next(self).await
    }
}

impl<T> Stream for Changes<T> {
    type Item = Change<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Change<T>>> {
        self.items.poll_next_unpin(cx)
    }
}

impl<T> fmt::Debug for Changes<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes").finish_non_exhaustive()
    }
}
