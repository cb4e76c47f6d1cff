//! [`Presence`], the handle to one topic, and [`Tracked`], the guard of one entry.

use super::entry::{Decoder, Roster};
use super::follow::PresenceFeed;
use crate::hub::node::Hub;
use crate::hub::presence::index::{EntryId, Keys};
use crate::hub::presence::local::Released;
use crate::hub::support::error::{HubError, NAME_MAX, check_len};
use crate::hub::support::lock;
use crate::hub::support::payload::encode;
use devts::{Bytes, NodeHandle};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;

/// The maximum size of an entry's encoded metadata.
const META_MAX: usize = 4 << 10;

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
/// # Examples
///
/// ```
/// use devts_nodes::{Hub, HubHandle};
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// let hub = HubHandle::from(devts::join((), Hub::default()).await?);
/// let room = hub.presence("room/7");
///
/// let laptop = room.track("ada", &String::from("typing")).await?;
/// let phone = room.track("ada", &String::from("idle")).await?;
/// assert_eq!(room.list::<String>().await?["ada"].len(), 2);
///
/// drop(phone);
/// laptop.update(&String::from("away")).await?;
/// assert_eq!(room.list::<String>().await?["ada"][0].meta.as_deref(), Ok("away"));
/// # Ok(hub.node().stop().await?) }) }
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
    /// * [`HubError::TooManyEntries`] if the entries of this instance would exceed 12 MiB.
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
    /// Returns [`HubError::Turn`] if the hub is stopping. Metadata that cannot be decoded is reported in its
    /// [entry](super::Entry::meta).
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn list<M>(&self) -> Result<Roster<M>, HubError>
    where
        M: DeserializeOwned + Clone + Send + Sync + 'static,
    {
        let keys = self.list_encoded().await?;
        Ok(Decoder { cluster: &self.node, topic: &self.topic }.roster(keys))
    }

    /// Returns a stream of the current entries, followed by every change. See [`PresenceFeed`] for an
    /// example.
    pub fn follow<M: DeserializeOwned + Clone + Send + Sync + 'static>(&self) -> PresenceFeed<M> {
        PresenceFeed::new(self.node.clone(), self.topic.clone())
    }

    async fn track_encoded(&self, key: String, meta: Bytes) -> Result<Tracked, HubError> {
        check_len("topic", &*self.topic, NAME_MAX)?;
        check_len("key", &key, NAME_MAX)?;
        check_len("metadata", &meta, META_MAX)?;
        let topic = self.topic.to_string();
        let turn = self.node.with(move |hub, cx| {
            hub.current_presence(cx);
            let id = hub.local.track(topic, key, meta, &mut hub.index, cx)?;
            // The guard is created in the turn, so that it is also dropped if the caller has been cancelled.
            Ok(Tracked { node: cx.handle(), id, released: hub.local.released.clone() })
        });
        turn.await?
    }

    async fn list_encoded(&self) -> Result<Keys, HubError> {
        let topic = self.topic.clone();
        Ok(self.node.with(move |hub, cx| hub.current_presence(cx).list(&topic)).await?)
    }
}

/// Keeps a presence entry until it is dropped. Created by [`Presence::track`].
///
/// Bind it to a name such as `_online`. The pattern `let _ =` drops it immediately.
#[derive(Debug)]
#[must_use = "the entry is removed when this guard is dropped"]
pub struct Tracked {
    node: NodeHandle<Hub>,
    id: EntryId,
    released: Released,
}

impl Tracked {
    /// Returns the entry's id, with which a subscriber can recognize its own entry.
    pub fn id(&self) -> EntryId {
        self.id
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
        self.update_encoded(encode(meta)?).await
    }

    async fn update_encoded(&self, meta: Bytes) -> Result<(), HubError> {
        check_len("metadata", &meta, META_MAX)?;
        let id = self.id;
        let turn = self.node.with(move |hub, cx| {
            hub.current_presence(cx);
            hub.local.update(id, meta, &mut hub.index, cx)
        });
        turn.await?
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        let mut released = lock(&self.released);
        released.push(self.id.number);
        let is_first = released.len() == 1;
        drop(released);
        // One turn removes all entries that have been released by then, so only the first guard requests it.
        if is_first {
            let turn = self.node.with(|hub, cx| _ = hub.current_presence(cx));
            // The turn fails only if the hub is stopping, which removes all of its entries.
            self.node.spawn(async move { _ = turn.await });
        }
    }
}
