//! Entries and their changes as readers see them, with decoded values.

use super::Entries;
use super::index::{ChangeKind, EncodedChange, EntryId, Keys};
use crate::parts::handle::PartHandle;
use crate::parts::subscribers::Subscriber;
use crate::parts::value::{Encoded, Value};
use crate::sync::feed::FeedItem;
use devts_codec::encode::DecodeError;
use futures_util::stream::{BoxStream, iter, unfold};
use futures_util::{Stream, StreamExt};
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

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
    items: BoxStream<'static, Item>,
    value: PhantomData<fn() -> T>,
}

/// A [`Change`] with its values still encoded.
enum Item {
    Snapshot(Keys),
    Change(EncodedChange),
}

/// Lists a topic and subscribes to it in one turn, so that no change can fall between the two.
fn start(entries: &mut Entries, topic: Arc<str>) -> (Item, Subscriber<EncodedChange>) {
    entries.remove_released();
    (Item::Snapshot(entries.index.list(&topic)), entries.index.subscribe(topic))
}

fn items(handle: PartHandle<Entries>, entries: &mut Entries, topic: Arc<str>) -> BoxStream<'static, Item> {
    let (snapshot, subscriber) = start(entries, topic);
    let changes = unfold((handle, subscriber), |(handle, mut subscriber)| async move {
        if let FeedItem::Item(change) = subscriber.feed.next().await? {
            return Some((Item::Change(change), (handle, subscriber)));
        }
        let topic = subscriber.topic.clone();
        drop(subscriber);
        let (snapshot, subscriber) = handle.with(|entries| start(entries, topic)).await.ok()?;
        Some((snapshot, (handle, subscriber)))
    });
    iter([snapshot]).chain(changes).fuse().boxed()
}

impl<T: Value> Changes<T> {
    pub(super) fn new(handle: PartHandle<Entries>, entries: &mut Entries, topic: Arc<str>) -> Changes<T> {
        Changes { items: items(handle, entries, topic), value: PhantomData }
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

impl<T: Value> Stream for Changes<T> {
    type Item = Change<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Change<T>>> {
        let next = ready!(self.items.poll_next_unpin(cx));
        Poll::Ready(next.map(|item| match item {
            Item::Snapshot(keys) => Change::Snapshot(decode_roster(keys)),
            Item::Change(change) => decode_change(change),
        }))
    }
}

impl<T> fmt::Debug for Changes<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes").finish_non_exhaustive()
    }
}

pub(super) fn decode_roster<T: Value>(keys: Keys) -> Roster<T> {
    let decode = |entries: Vec<_>| entries.iter().map(|(id, value)| decode_entry(*id, value)).collect();
    keys.into_iter().map(|(key, entries)| (key, decode(entries))).collect()
}

fn decode_change<T: Value>(change: EncodedChange) -> Change<T> {
    let key = change.key.to_string();
    let entry = decode_entry(change.id, &change.value);
    match change.kind {
        ChangeKind::Added { is_first } => Change::Added { key, entry, is_first },
        ChangeKind::Updated => Change::Updated { key, entry },
        ChangeKind::Removed { is_last } => Change::Removed { key, entry, is_last },
    }
}

fn decode_entry<T: Value>(id: EntryId, value: &Encoded) -> Entry<T> {
    Entry { id, value: T::from_encoded(value) }
}
