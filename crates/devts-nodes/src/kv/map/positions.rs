//! The hash index from the keys of a table to the positions of their rows.

#![expect(
    clippy::disallowed_types,
    reason = "keys can come from a service's clients, and no order depends on the random hashes"
)]

use hashbrown::HashTable;
use std::hash::{BuildHasher, Hasher, RandomState};

/// A hash table grows by moving all of its elements at once. With this many tables, that takes a fraction of
/// a millisecond at a million keys.
const SHARDS: usize = 64;

/// A position, and half of the hash of its key. Growing a table therefore reads no keys.
#[derive(Clone, Copy, Debug)]
struct Element {
    hash: u32,
    position: u32,
}

#[derive(Clone, Debug)]
pub(super) struct Positions {
    hasher: RandomState,
    shards: Box<[HashTable<Element>; SHARDS]>,
}

impl Default for Positions {
    fn default() -> Positions {
        Positions { hasher: RandomState::new(), shards: Box::new([const { HashTable::new() }; SHARDS]) }
    }
}

impl Positions {
    /// Returns the shard of a key, and its hash within the shard.
    fn locate(&self, key: &str) -> (usize, u32) {
        let mut hasher = self.hasher.build_hasher();
        hasher.write(key.as_bytes());
        let hash = hasher.finish();
        ((hash >> 32) as usize % SHARDS, hash as u32)
    }

    /// Finds a key. `has_key` returns whether the row at a position has that key.
    pub(super) fn find(&self, key: &str, has_key: impl Fn(usize) -> bool) -> Option<usize> {
        let (shard, hash) = self.locate(key);
        let found = self.shards[shard].find(widen(hash), |element| has_key(element.position as usize))?;
        Some(found.position as usize)
    }

    /// Adds a key that is not in the index.
    pub(super) fn insert(&mut self, key: &str, position: usize) {
        let (shard, hash) = self.locate(key);
        let position = u32::try_from(position).expect("a map has fewer than 2^32 keys");
        self.shards[shard].insert_unique(widen(hash), Element { hash, position }, rehash);
    }

    pub(super) fn remove(&mut self, key: &str, position: usize) {
        let (shard, hash) = self.locate(key);
        let shard = &mut self.shards[shard];
        let element = shard.find_entry(widen(hash), |element| element.position as usize == position);
        element.expect("every key is indexed").remove();
        if shard.len() < shard.capacity() / 8 {
            shard.shrink_to(2 * shard.len(), rehash);
        }
    }
}

/// `HashTable` uses both the lowest and the highest bits of a hash.
fn widen(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

fn rehash(element: &Element) -> u64 {
    widen(element.hash)
}
