//! Entries and their changes as the user sees them, with decoded metadata.

use devts::errors::DecodeError;
use devts::parts::{self, Change};
use std::collections::BTreeMap;
use std::fmt;

/// The keys that are present in a topic, each with at least one entry.
pub type Roster<M> = BTreeMap<String, Vec<Entry<M>>>;

/// Identifies one presence entry, such as one browser tab. It is the same on all instances, and does not
/// change when the entry's metadata is updated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId(pub(super) parts::EntryId);

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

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

pub(super) fn convert_roster<M>(roster: parts::Roster<M>) -> Roster<M> {
    roster.into_iter().map(|(key, entries)| (key, entries.into_iter().map(convert_entry).collect())).collect()
}

pub(super) fn convert_change<M>(change: Change<M>) -> PresenceEvent<M> {
    use PresenceEvent::{Joined, Left, Snapshot, Updated};
    match change {
        Change::Snapshot(roster) => Snapshot(convert_roster(roster)),
        Change::Added { key, entry, is_first } => Joined { key, entry: convert_entry(entry), is_first },
        Change::Updated { key, entry } => Updated { key, entry: convert_entry(entry) },
        Change::Removed { key, entry, is_last } => Left { key, entry: convert_entry(entry), is_last },
    }
}

fn convert_entry<M>(entry: parts::Entry<M>) -> Entry<M> {
    Entry { id: EntryId(entry.id), meta: entry.value }
}
