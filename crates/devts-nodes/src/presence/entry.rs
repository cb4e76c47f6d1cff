//! Entries and their changes as the user sees them, with decoded metadata.

use crate::hub::presence::index::{Change, ChangeKind, EntryId, Keys};
use crate::hub::support::payload::Payload;
use devts::Cluster;
use devts::errors::DecodeError;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

/// The keys that are present in a topic, each with at least one entry.
pub type Roster<M> = BTreeMap<String, Vec<Entry<M>>>;

/// One entry of a key, such as one of a user's browser tabs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry<M> {
    /// Identifies the entry.
    pub id: EntryId,
    /// The metadata, or the reason why it cannot be decoded as an `M`. The key is present in either case.
    pub meta: Result<M, DecodeError>,
}

/// An item of a [`PresenceFeed`](super::PresenceFeed).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PresenceEvent<M> {
    /// All current entries, which replace everything that the subscriber has seen so far.
    ///
    /// This is the first item. It is repeated in place of the changes that a slow subscriber has missed.
    Snapshot(Roster<M>),
    /// An entry was added.
    Joined {
        /// The entry's key.
        key: String,
        /// The new entry.
        entry: Entry<M>,
        /// Whether the key has no other entry, which means that the user came online.
        is_first: bool,
    },
    /// The metadata of an entry changed.
    Updated {
        /// The entry's key.
        key: String,
        /// The entry with its new metadata.
        entry: Entry<M>,
    },
    /// An entry was removed.
    Left {
        /// The entry's key.
        key: String,
        /// The entry with its last metadata.
        entry: Entry<M>,
        /// Whether the key has no other entry, which means that the user went offline.
        is_last: bool,
    },
}

/// Decodes the metadata of one topic, in the reader's task.
pub(super) struct Decoder<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) topic: &'a str,
}

impl Decoder<'_> {
    pub(super) fn roster<M: DeserializeOwned + Clone + Send + Sync + 'static>(
        &self,
        keys: Keys,
    ) -> Roster<M> {
        let mut roster = Roster::new();
        for (key, entries) in keys {
            roster.insert(key, entries.iter().map(|(id, meta)| self.entry(*id, meta)).collect());
        }
        roster
    }

    pub(super) fn event<M>(&self, change: Change) -> PresenceEvent<M>
    where
        M: DeserializeOwned + Clone + Send + Sync + 'static,
    {
        let key = change.key.to_string();
        let entry = self.entry(change.id, &change.meta);
        match change.kind {
            ChangeKind::Joined { is_first } => PresenceEvent::Joined { key, entry, is_first },
            ChangeKind::Updated => PresenceEvent::Updated { key, entry },
            ChangeKind::Left { is_last } => PresenceEvent::Left { key, entry, is_last },
        }
    }

    fn entry<M: DeserializeOwned + Clone + Send + Sync + 'static>(
        &self,
        id: EntryId,
        meta: &Payload,
    ) -> Entry<M> {
        Entry { id, meta: meta.decode(self.cluster, self.topic) }
    }
}
