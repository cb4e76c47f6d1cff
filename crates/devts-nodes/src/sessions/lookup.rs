//! Finds a session in the local replica, under either of its keys.
//!
//! A migration renames a key without changing the order of its writes. The entries of both keys are therefore
//! comparable, and the greater one is the state of the session. A logout under one key wins over every value
//! under the other, even over one that a restore has written since.

use super::keys::Keys;
use crate::kv::entry::Entry;
use crate::kv::map::KvMap;
use bytes::Bytes;
use devts::Cluster;
use std::time::Duration;

/// What the local replica knows about a session.
pub(super) enum Lookup {
    /// Neither key has a value or a tombstone.
    Unknown,
    /// The session has expired or was evicted.
    Expired,
    LoggedOut,
    /// The session was logged out under one key, and the other key still has a value.
    HalfDeleted,
    Live(Found),
}

pub(super) struct Found {
    pub(super) key: String,
    pub(super) value: Bytes,
    pub(super) remaining: Duration,
    pub(super) is_renewed: bool,
}

pub(super) fn look_up(map: &KvMap, keys: &Keys, node: &Cluster) -> Lookup {
    let (key, entry, other) = match (map.entry(&keys.hashed), map.entry(&keys.plain)) {
        (Some(hashed), Some(plain)) if plain.order() > hashed.order() => (&keys.plain, plain, Some(hashed)),
        (Some(hashed), plain) => (&keys.hashed, hashed, plain),
        (None, Some(plain)) => (&keys.plain, plain, None),
        (None, None) => return Lookup::Unknown,
    };
    let entries = || other.into_iter().chain([entry]);
    if entries().any(Entry::is_delete) && entries().any(|entry| entry.value.is_some()) {
        return Lookup::HalfDeleted;
    }
    let remaining = map.remaining_ttl(key, node).unwrap_or(Duration::MAX);
    // An entry outlives its deadline until a node emits the tombstone.
    match entry.value.clone().filter(|_| !remaining.is_zero()) {
        Some(value) => {
            Lookup::Live(Found { key: key.clone(), value, remaining, is_renewed: entry.is_renewed() })
        }
        None if entries().any(Entry::is_delete) => Lookup::LoggedOut,
        None => Lookup::Expired,
    }
}
