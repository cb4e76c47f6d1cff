//! [`Presence`], the handle to one topic, and [`Tracked`], the guard of one entry.

use super::entry::{EntryId, Roster, convert_roster};
use super::follow::PresenceFeed;
use crate::hub::error::{HubError, NAME_MAX, check_len};
use crate::hub::node::Hub;
use devts::__private::ErasedFuture;
use devts::NodeHandle;
use devts::parts::{Encoded, EntryGuard};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;

/// The maximum size of an entry's encoded metadata.
const META_MAX: usize = 4 << 10;

fn encode<M: Serialize + DeserializeOwned>(meta: &M) -> Result<Encoded, HubError> {
    let meta = Encoded::new(meta).map_err(HubError::Encode)?;
    check_len("metadata", meta.as_bytes(), META_MAX).map(|()| meta)
}

/// Who is present in one topic, on all instances. Created by
/// [`HubHandle::presence`](crate::HubHandle::presence).
///
/// A *key*, usually a user's id, has one entry for each time that it is tracked, so a user with two browser
/// tabs is one key with two entries. Each entry has metadata of your own serde type.
///
/// Presence is eventually consistent, and all operations are local. An instance lists its own entries and
/// those of the instances in its view. Entries therefore disappear when their instance stops, fails or is
/// partitioned away, and return when the partition heals.
///
/// `list` and each snapshot of `follow` copy the topic's entries in the caller's task. The readers of a large
/// topic do that one at a time, so a wave of reconnects delays their snapshots, but not the instance's other
/// work.
///
/// An instance that starts waits up to 2 s for the existing entries, and gets those of a slower instance
/// afterwards. An instance that has missed changes fetches the entries again. Its subscribers see the
/// difference, but not an entry that came and went in the meantime.
///
/// An entry whose metadata cannot be decoded is still listed, with the error in its
/// [`meta`](super::Entry::meta). A rolling upgrade can add a field if it is marked `#[serde(default)]`.
///
/// The entries that one instance tracks can have 12 MiB in total. Each counts as its topic, key and metadata
/// plus 48 bytes, so that is about 100 000 entries with 75 bytes of content.
///
/// # Examples
///
/// ```
/// use devts_nodes::{Hub, HubHandle};
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// let process = devts::Process::temporary()?;
/// let hub = HubHandle::from(process.join(Hub::default()).await?);
/// let room = hub.presence("room/7");
///
/// let laptop = room.track("ada", &String::from("typing")).await?;
/// let phone = room.track("ada", &String::from("idle")).await?;
/// assert_eq!(room.list::<String>().await?["ada"].len(), 2);
///
/// drop(phone);
/// laptop.update(&String::from("away")).await?;
/// assert_eq!(room.list::<String>().await?["ada"][0].meta.as_deref(), Ok("away"));
/// # process.stop().await }) }
/// ```
#[derive(Clone, Debug)]
pub struct Presence {
    node: NodeHandle<Hub>,
    topic: Arc<str>,
}

impl Presence {
    pub(crate) fn new(node: NodeHandle<Hub>, topic: &str) -> Presence {
        Presence { node, topic: topic.into() }
    }

    /// Adds an entry for `key`, which stays until the returned guard is dropped. Pass `&()` for no metadata.
    ///
    /// The entry is listed on this instance when the call returns, and replicated asynchronously. See the
    /// [example](Presence#examples).
    ///
    /// # Errors
    ///
    /// * [`HubError::TooLarge`] if the topic or the key exceeds 1 KiB, or the encoded metadata 4 KiB.
    /// * [`HubError::Encode`] if the metadata cannot be encoded.
    /// * [`HubError::TooManyEntries`] if the entries of this instance would exceed 12 MiB. Small topics can
    ///   use a reserve of 3 MiB beyond that, so that a huge topic does not make them fail.
    /// * [`HubError::Turn`] if the hub is stopping.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, no entry remains. Subscribers may see it join and leave.
    pub async fn track<M>(&self, key: impl Into<String>, meta: &M) -> Result<Tracked, HubError>
    where
        M: Serialize + DeserializeOwned,
    {
        self.track_encoded(key.into(), encode(meta)?).await
    }

    /// Returns the keys that are present, with their entries. See the [example](Presence#examples).
    ///
    /// # Errors
    ///
    /// * [`HubError::TooLarge`] if the topic exceeds 1 KiB.
    /// * [`HubError::Turn`] if the hub is stopping.
    ///
    /// Metadata that cannot be decoded is reported in its [entry](super::Entry::meta).
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn list<M>(&self) -> Result<Roster<M>, HubError>
    where
        M: DeserializeOwned + Clone + Send + Sync + 'static,
    {
        let topic = self.topic.clone();
        let listing = self.node.with(move |hub, _| hub.topics.owned.listing_as(&topic)).await?;
        Ok(convert_roster(listing.map_err(HubError::of_part)?.decode().await))
    }

    /// Returns a stream of the current entries, followed by every change. See [`PresenceFeed`] for an
    /// example.
    ///
    /// If the topic exceeds 1 KiB, the error is logged and the stream ends at once. For topics that contain
    /// user input, prefer [`try_follow`](Presence::try_follow).
    pub fn follow<M: DeserializeOwned + Clone + Send + Sync + 'static>(&self) -> PresenceFeed<M> {
        PresenceFeed::new(self.node.clone(), self.topic.clone())
    }

    /// Like [`follow`](Presence::follow), but returns the error for an invalid topic.
    ///
    /// ```no_run
    /// # async fn example(hub: devts_nodes::HubHandle, room: &str) -> devts::Result {
    /// let events = hub.presence(format!("room/{room}")).try_follow::<String>()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`HubError::TooLarge`] if the topic exceeds 1 KiB.
    pub fn try_follow<M>(&self) -> Result<PresenceFeed<M>, HubError>
    where
        M: DeserializeOwned + Clone + Send + Sync + 'static,
    {
        check_len("topic", &*self.topic, NAME_MAX).map(|()| self.follow())
    }

    #[inline(never)]
    fn track_encoded(&self, key: String, meta: Encoded) -> ErasedFuture<'_, Result<Tracked, HubError>> {
        ErasedFuture::new(async move {
            let topic = self.topic.clone();
            let turn = self.node.with(move |hub, _| hub.topics.owned.insert(&topic, &key, &meta));
            turn.await?.map(Tracked).map_err(HubError::of_part)
        })
    }
}

/// Keeps a presence entry until it is dropped. Created by [`Presence::track`].
///
/// Bind it to a name such as `_online`. The pattern `let _ =` drops it immediately.
#[derive(Debug)]
#[must_use = "the entry is removed when this guard is dropped"]
pub struct Tracked(EntryGuard<Encoded>);

impl Tracked {
    /// Returns the entry's id, with which a subscriber can recognize its own entry.
    pub fn id(&self) -> EntryId {
        EntryId(self.0.id())
    }

    /// Replaces the entry's metadata. Equal metadata is not reported as a change. See the
    /// [example](Presence#examples).
    ///
    /// # Errors
    ///
    /// The same as [`Presence::track`]. After an error, the entry keeps its previous metadata.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the entry has either its previous or the new metadata.
    pub async fn update<M: Serialize + DeserializeOwned>(&self, meta: &M) -> Result<(), HubError> {
        self.0.update(&encode(meta)?).await.map_err(HubError::of_part)
    }
}
