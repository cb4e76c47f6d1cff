//! [`Owned`]: entries that each member owns and replicates to the other members of its kind.
//!
//! A member is the only writer of its own entries, so there are no conflicts to resolve. It sends every
//! change to its peers, which keep a replica of its entries for as long as it is in their view.

pub(super) mod changes;
pub(super) mod events;
pub(super) mod guard;
pub(super) mod index;
mod line;
pub(super) mod listing;
mod local;
mod removals;
mod replicas;
mod sorted;
pub(super) mod stored;
mod usage;

use super::error::{PartError, check_name, checked_name};
use super::handle::PartHandle;
use super::value::{Encoded, Value, encode};
use changes::{Changes, Decode, Roster};
use guard::EntryGuard;
use index::Index;
use listing::Listing;
use local::LocalEntries;
use removals::Removals;
use replicas::Replicas;
use serde::de::DeserializeOwned;
use std::fmt;
use std::marker::PhantomData;

/// How many changes of a larger batch one turn applies, so that the node's other work waits only briefly.
const CHANGES_PER_TURN: usize = 1024;

/// A [part](super) with entries that each member owns, such as its users' cursors or its open connections.
///
/// An entry has a *topic*, by which it is listed and followed, a *key* within that topic, and a value of type
/// `T`. A key can have several entries, on one member or on several.
///
/// The entries are eventually consistent, and all operations are local. A member lists its own entries and
/// those of the members in its view. Entries therefore disappear when their member stops, fails or is
/// partitioned away, and return when the partition heals. See the [module](super) for an example.
///
/// # Rules
///
/// - A part communicates only with the parts of the same wire name, on members of the same kind. You can
///   rename its field, but not its wire name.
/// - You can use a part in handlers, in closures, and in the hooks from `joined` to `stopping`. While a node
///   replays its journal, the operations of an `Owned` fail with `NotStarted`.
/// - A handler cannot await the `update` of an entry's guard, so it calls [`Owned::update`].
/// - A part is not stored. Leave it out of `snapshot`, and do not replace it in `restore`.
/// - Values are encoded in CBOR, so a rolling upgrade can add a field that is marked `#[serde(default)]`. An
///   entry's `value` is a `Result`, because a member with another binary may have stored a value that this
///   one cannot decode.
pub struct Owned<T> {
    pub(super) entries: Entries,
    value: PhantomData<fn(T) -> T>,
}

/// The counters of an [`Owned`] on this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OwnedStats {
    /// The current number of entries of all members.
    pub entries: u64,
    /// The current size of this member's own entries.
    pub bytes: u64,
    /// The snapshots that this member has requested after it missed changes.
    pub repairs: u64,
    /// The changes that were dropped for slow subscribers.
    pub dropped: u64,
    /// The values that could not be decoded.
    pub undecodable: u64,
}

impl<T: Value> Owned<T> {
    /// Adds an entry, which stays until the returned guard is dropped. It is listed on this member at once,
    /// and replicated asynchronously.
    ///
    /// # Errors
    ///
    /// * [`PartError::TooLarge`] if the topic or the key exceeds 1 KiB, or the encoded value 256 KiB.
    /// * [`PartError::Encode`] if the value cannot be encoded.
    /// * [`PartError::Full`] if the entries of this member would exceed 12 MiB. Small topics can use a
    ///   reserve of 3 MiB beyond that, so that a huge topic does not make them fail.
    /// * [`PartError::NotStarted`] if the part is not registered, or the node has not joined.
    pub fn insert(&mut self, topic: &str, key: &str, value: &T) -> Result<EntryGuard<T>, PartError> {
        let handle = self.entries.handle()?.clone();
        let topic = checked_name("topic", topic)?;
        let id = self.entries.insert(topic, checked_name("key", key)?, encode("value", value)?)?;
        Ok(EntryGuard::new(handle, id, self.entries.local.released.clone()))
    }

    /// Replaces the value of an entry, in a turn. A task uses [`EntryGuard::update`] instead.
    ///
    /// # Errors
    ///
    /// The same as [`Owned::insert`]. After an error, the entry keeps its previous value.
    ///
    /// # Panics
    ///
    /// Panics if the entry was inserted into another part.
    pub fn update(&mut self, entry: &EntryGuard<T>, value: &T) -> Result<(), PartError> {
        assert!(entry.is_of(&self.entries), "cannot update an entry that was inserted into another part");
        self.entries.update(entry.id(), encode("value", value)?)
    }

    /// Returns the entries of `topic` on all members, by key.
    ///
    /// This decodes all of them in the node's turn. For a large topic, use [`Owned::listing`].
    ///
    /// # Errors
    ///
    /// * [`PartError::TooLarge`] if the topic exceeds 1 KiB.
    /// * [`PartError::NotStarted`] if the part is not registered, or the node has not joined.
    ///
    /// A value that cannot be decoded is reported in its [entry](super::Entry::value).
    pub fn list(&self, topic: &str) -> Result<Roster<T>, PartError> {
        self.listing(topic).map(|listing| listing.decode_now())
    }

    /// Returns the entries of `topic` without copying or decoding them, so that a task can do that.
    ///
    /// # Errors
    ///
    /// The same as [`Owned::list`].
    ///
    /// # Examples
    ///
    /// ```
    /// # struct Board { cursors: devts::parts::Owned<u32> }
    /// async fn count_users(node: &devts::NodeHandle<Board>) -> devts::Result<usize> {
    ///     let listing = node.with(|board, _| board.cursors.listing("drawing/7")).await??;
    ///     Ok(listing.decode().await.len())
    /// }
    /// ```
    pub fn listing(&self, topic: &str) -> Result<Listing<T>, PartError> {
        self.entries.listing(topic, T::from_encoded)
    }

    /// Returns the topics that have entries, in ascending order.
    pub fn topics(&self) -> impl Iterator<Item = &str> {
        self.entries.index.topics()
    }

    /// Returns a stream of the current entries of `topic`, followed by every change to them. The task that
    /// reads the stream copies and decodes them.
    ///
    /// # Errors
    ///
    /// The same as [`Owned::list`].
    pub fn follow(&mut self, topic: &str) -> Result<Changes<T>, PartError> {
        self.entries.follow(topic, T::from_encoded)
    }

    /// Returns the part's counters, for example to publish them with
    /// [`set_gauge`](crate::Cluster::set_gauge).
    pub fn stats(&self) -> OwnedStats {
        self.entries.stats()
    }
}

impl Owned<Encoded> {
    /// Like [`listing`](Owned::listing), for a topic whose values have the type `T`.
    ///
    /// # Errors
    ///
    /// The same as [`Owned::list`].
    pub fn listing_as<T>(&self, topic: &str) -> Result<Listing<T>, PartError>
    where
        T: DeserializeOwned + Clone + Send + Sync + 'static,
    {
        self.entries.listing(topic, Encoded::decode)
    }

    /// Like [`follow`](Owned::follow), for a topic whose values have the type `T`.
    ///
    /// # Errors
    ///
    /// The same as [`Owned::list`].
    pub fn follow_as<T>(&mut self, topic: &str) -> Result<Changes<T>, PartError>
    where
        T: DeserializeOwned + Clone + Send + Sync + 'static,
    {
        self.entries.follow(topic, Encoded::decode)
    }
}

impl<T> Default for Owned<T> {
    fn default() -> Owned<T> {
        Owned { entries: Entries::default(), value: PhantomData }
    }
}

impl<T> fmt::Debug for Owned<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Owned").field(&self.entries.stats()).finish()
    }
}

/// The state of an [`Owned`], which does not depend on the type of its values. `local.rs` writes the entries
/// of this member, and `replicas.rs` all others.
#[derive(Debug, Default)]
pub(super) struct Entries {
    handle: Option<PartHandle<Entries>>,
    index: Index,
    local: LocalEntries,
    replicas: Replicas,
    removals: Removals,
}

fn in_later_turn(handle: &PartHandle<Entries>, work: fn(&mut Entries)) {
    let turn = handle.with(work);
    // The turn fails only if the node is stopping, which removes all of its entries.
    handle.spawn(async move { _ = turn.await });
}

impl Entries {
    pub(super) fn start(&mut self, handle: PartHandle<Entries>) {
        self.index.start(&handle);
        self.handle = Some(handle);
    }

    pub(super) fn handle(&self) -> Result<&PartHandle<Entries>, PartError> {
        self.handle.as_ref().ok_or(PartError::NotStarted)
    }

    fn follow<T: Send + 'static>(&mut self, topic: &str, decode: Decode<T>) -> Result<Changes<T>, PartError> {
        check_name("topic", topic)?;
        Ok(Changes::new(self.handle()?.clone(), self, topic.into(), decode))
    }

    fn in_later_turn(&self, work: fn(&mut Entries)) {
        self.handle.iter().for_each(|handle| in_later_turn(handle, work));
    }

    fn stats(&self) -> OwnedStats {
        OwnedStats {
            entries: self.index.len() as u64,
            bytes: self.local.usage.total() as u64,
            repairs: self.replicas.repairs,
            dropped: self.index.dropped,
            undecodable: self.index.undecodable.count(),
        }
    }
}
