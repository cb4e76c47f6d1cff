//! The watchers of a store's map. They get each change once, also after an error of the disk, or learn that some are missing.

use crate::feed::Listeners;
use crate::store::raft::replica::Applied;
use crate::store::storage::map::{Map, Outcome, Part, Versioned};
use devts::Feed;

/// The bytes of changes that wait for a watcher.
const FEED_BYTES: usize = 1 << 20;

/// A change of a key's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: String,
    /// The new value, or `None` if the key was deleted.
    pub value: Option<Versioned>,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Watchers {
    /// By the [`Part`] of the map. Changes of leases are for the nodes that compete for them.
    listeners: [Listeners<Change>; 3],
    /// They have all changes up to this index.
    told: u64,
    /// The map at this index, after an error of the disk: that of the replica then begins again with its last checkpoint.
    known: Option<Map>,
}

impl Default for Watchers {
    fn default() -> Watchers {
        Watchers { listeners: [(); 3].map(|()| Listeners::new(FEED_BYTES)), told: 0, known: None }
    }
}

impl Watchers {
    /// Follows the changes of all keys that begin with `prefix`.
    pub(crate) fn add(&mut self, prefix: String) -> Feed<Change> {
        self.listeners[Part::of(&prefix) as usize].listen(prefix)
    }

    /// The index up to which the watchers have all changes.
    pub(crate) fn told(&self) -> u64 {
        self.told
    }

    /// The replica has applied an entry.
    pub(crate) fn applied(&mut self, applied: &Applied) {
        if applied.position.index <= self.told {
            return;
        }
        (self.told, self.known) = (applied.position.index, None);
        if let Some((write, Outcome::Done(version))) = &applied.write {
            let value = write.value.clone().map(|value| Versioned { value, version: *version });
            self.tell(&write.key, value);
        }
    }

    /// The map of another node, with the entries up to this index, has replaced that of the replica.
    pub(crate) fn replaced(&mut self, old: &Map, new: &Map, index: u64) {
        if index <= self.told {
            return; // the changes since then follow
        }
        self.told = index;
        let known = self.known.take();
        self.skip(); // several changes of a key may be one difference, or none
        for (key, value) in new.changes(known.as_ref().unwrap_or(old)) {
            self.tell(key, value.cloned());
        }
    }

    /// The disk has failed, and the replica is gone with its map, which had the entries up to this index.
    pub(crate) fn keep(&mut self, map: Map, index: u64) {
        if index >= self.told {
            self.known = Some(map);
        }
    }

    /// The replica begins anew, maybe in another store. Nobody knows what the watchers miss.
    pub(crate) fn begin_anew(&mut self) {
        (self.told, self.known) = (0, None);
        self.skip();
    }

    /// The watchers have missed an unknown number of changes.
    fn skip(&self) {
        self.listeners.iter().for_each(Listeners::skip);
    }

    fn tell(&self, key: &str, value: Option<Versioned>) {
        let len = key.len() + value.as_ref().map_or(0, |value| value.value.len());
        self.listeners[Part::of(key) as usize].tell(key, &Change { key: key.to_owned(), value }, len);
    }
}
