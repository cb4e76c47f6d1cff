//! The watchers of a store's map. They see each change once, even across a disk error, or are notified that
//! they missed some.

use crate::raft::replica::{Applied, Effect};
use crate::storage::map::{Map, Namespace, Versioned, WriteOutcome};
use crate::support::feed::Listeners;
use devts::Feed;

/// The maximum size of the changes that are buffered for one watcher.
const FEED_BYTES: usize = 1 << 20;

/// A change of a key's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: String,
    /// The new value, or `None` if the key was deleted.
    pub value: Option<Versioned>,
}

/// Delivers applied writes to watchers, and suppresses the duplicates that a replay of the log would cause.
#[derive(Debug)]
pub(crate) struct Watchers {
    /// The listeners for each [`Namespace`] of the map. Lease changes go only to the tasks that watch leases.
    listeners: [Listeners<Change>; Namespace::COUNT],
    /// The index up to which the watchers have been notified.
    notified: u64,
    /// The map that the watchers last saw, kept after a disk error because the replica restarts from its last
    /// checkpoint. A snapshot is diffed against it.
    known: Option<Map>,
}

impl Default for Watchers {
    fn default() -> Watchers {
        Watchers {
            listeners: [(); Namespace::COUNT].map(|()| Listeners::new(FEED_BYTES)),
            notified: 0,
            known: None,
        }
    }
}

impl Watchers {
    /// Subscribes to the changes of all keys that start with `prefix`.
    pub(crate) fn add(&mut self, prefix: String) -> Feed<Change> {
        self.listeners[Namespace::of(&prefix) as usize].listen(prefix)
    }

    /// Ends the feeds of users after their buffered items. Those of leases last as long as the node.
    pub(crate) fn end_feeds_of_users(&mut self) {
        self.listeners[Namespace::Users as usize] = Listeners::new(FEED_BYTES);
    }

    /// Returns the index up to which the watchers have been notified.
    pub(crate) fn notified(&self) -> u64 {
        self.notified
    }

    /// Notifies the watchers of an applied entry, unless they saw it before a disk error.
    pub(crate) fn applied(&mut self, applied: &Applied) {
        if applied.position.index <= self.notified {
            return;
        }
        self.notified = applied.position.index;
        self.known = None;
        if let Effect::Write(write, WriteOutcome::Applied(version)) = &applied.effect {
            let value = write.value.clone().map(|value| Versioned { value, version: *version });
            self.notify(&write.key, value);
        }
    }

    /// Notifies the watchers of the differences after a snapshot at `index` has replaced the map.
    pub(crate) fn replaced(&mut self, old: &Map, new: &Map, index: u64) {
        if index <= self.notified {
            return; // the watchers are ahead of the snapshot
        }
        self.notified = index;
        let known = self.known.take();
        self.skip(); // a diff hides intermediate values, so report a lag
        for (key, value) in new.changes(known.as_ref().unwrap_or(old)) {
            self.notify(key, value.cloned());
        }
    }

    /// Keeps the map of a replica that was dropped after a disk error. `index` is its applied index.
    pub(crate) fn keep(&mut self, map: Map, index: u64) {
        if index >= self.notified {
            self.known = Some(map);
        }
    }

    /// Starts over after the disk was replaced, possibly with another store. The watchers are notified of a
    /// lag, and later of the differences between the map that they last saw and that of the new store.
    pub(crate) fn reset(&mut self) {
        self.notified = 0;
        self.skip();
    }

    /// Notifies the watchers of the initial map of a replaced disk, which no entry or snapshot delivers.
    pub(crate) fn resume(&mut self, map: &Map, index: u64) {
        if self.notified == 0 && self.known.is_some() {
            self.replaced(&Map::default(), map, index);
        }
    }

    /// Notifies the watchers that they have missed an unknown number of changes.
    fn skip(&self) {
        self.listeners.iter().for_each(Listeners::skip);
    }

    fn notify(&self, key: &str, value: Option<Versioned>) {
        let len = key.len() + value.as_ref().map_or(0, |value| value.value.len());
        self.listeners[Namespace::of(key) as usize].notify(key, &Change { key: key.to_owned(), value }, len);
    }
}
