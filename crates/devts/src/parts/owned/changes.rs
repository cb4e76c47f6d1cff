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
    topic: Arc<str>,
    /// The snapshot that precedes the subscriber's changes, until it has been read.
    snapshot: Option<Listing<T>>,
    /// `None` if the follower has to start with a new snapshot.
    subscriber: Option<Subscriber<EncodedChange>>,
    decode: Decode<T>,
}

/// Lists a topic and subscribes to it in one turn, so that no change can fall between the two.
///
/// Returns `None` if more guards were dropped than one turn removes. Their entries cannot be hidden as in
/// `list`, because the subscriber would then get the removal of entries that it has never seen.
fn subscribe<T>(
    entries: &mut Entries,
    topic: Arc<str>,
    decode: Decode<T>,
) -> Option<(Listing<T>, Subscriber<EncodedChange>)> {
    if entries.remove_released() {
        return None;
    }
    let listing = entries.index.listing(&topic, entries.handle().ok()?, decode);
    Some((listing, entries.index.subscribe(topic)))
}

impl<T: Send + 'static> Follower<T> {
    async fn next(mut self) -> Option<(Change<T>, Self)> {
        if let Some(snapshot) = self.snapshot.take() {
            return Some((Change::Snapshot(Box::pin(snapshot.decode()).await), self));
        }
        if let Some(subscriber) = &mut self.subscriber
            && let FeedItem::Item(change) = poll_fn(|cx| subscriber.poll_next(cx)).await?
        {
            return Some((self.decode_change(&change), self));
        }
        let roster = Box::pin(self.restart()).await?;
        Some((Change::Snapshot(roster), self))
    }

    /// Takes a new snapshot, and only at the front of the line. In a busy topic, the follower would otherwise
    /// fall behind again while it waits. Returns `None` if the node is stopping.
    async fn restart(&mut self) -> Option<Roster<T>> {
        self.subscriber = None;
        let topic = self.topic.clone();
        let line = self.handle.with(move |entries| entries.index.line(&topic)).await.ok()?;
        let place = match &line {
            Some(line) => Some(line.enter(&*self.handle.core.runtime).await),
            None => None,
        };
        loop {
            let (topic, decode) = (self.topic.clone(), self.decode);
            let turn = self.handle.with(move |entries| subscribe(entries, topic, decode));
            let Some((listing, subscriber)) = turn.await.ok()? else { continue };
            self.subscriber = Some(subscriber);
            return Some(match place {
                Some(place) => listing.decode_at(place).await,
                None => listing.decode().await,
            });
        }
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
        let (snapshot, subscriber) = subscribe(entries, topic.clone(), decode).unzip();
        let follower = Follower { handle, topic, snapshot, subscriber, decode };
        Changes { items: unfold(follower, Follower::next).fuse().boxed() }
    }

    /// Waits for the next item. Returns `None` once the node has stopped or the process
    /// [waits for its server to exit](crate::Process::shutdown_signal).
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
