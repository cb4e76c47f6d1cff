//! Session ids, and the keys under which their sessions are stored.

use crate::kv::map::KvMap;
use crate::session_policy::PREFIX;
use bytes::Bytes;
use sha2::{Digest, Sha256};
use std::fmt::Write;
use tower_sessions_core::session::Id;

/// The prefix of the keys that hold a hash. `~` sorts after every character of an id, so a scan finds the
/// keys with plain ids first.
pub(super) const HASHED_PREFIX: &str = "session/~";
/// The length of an id as text.
const ID_LEN: usize = 22;
/// How many of the 16 bytes of an id are random. The rest is a checksum.
const RANDOM_BYTES: usize = 13;

/// The two keys that a session can have.
#[derive(Clone)]
pub(super) struct Keys {
    pub(super) hashed: String,
    /// The key of a session that is not [migrated](super::upgrade) yet. It contains the id, which is a
    /// credential.
    pub(super) plain: String,
}

impl Keys {
    pub(super) fn of(id: &Id) -> Keys {
        // Every request computes its keys, and `format!` would grow each of them several times.
        let mut plain = String::with_capacity(PREFIX.len() + ID_LEN);
        write!(plain, "{PREFIX}{id}").expect("a string accepts all text");
        Keys { hashed: [HASHED_PREFIX, &hash(&id.0.to_le_bytes())].concat(), plain }
    }

    /// Returns `None` unless `key` contains a plain id.
    pub(super) fn of_plain(key: &str) -> Option<Keys> {
        Some(Keys::of(&key.strip_prefix(PREFIX)?.parse().ok()?))
    }
}

/// Like [`KvMap::scan`], which leaves the keys of the session store out.
pub(super) fn scan<'a>(map: &'a KvMap, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a Bytes)> {
    map.entries_after(prefix, None).filter_map(|(key, entry)| Some((key, entry.value.as_ref()?)))
}

/// Returns the first 128 bits of SHA-256 in hex. An id is random, so it needs no salt.
pub(super) fn hash(bytes: &[u8]) -> String {
    let digest = Sha256::digest(bytes);
    let mut hex = String::with_capacity(32);
    let digits = digest[..16].iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    hex.extend(digits.filter_map(|digit| char::from_digit(digit.into(), 16)));
    hex
}

/// Replaces the last bytes of a random id with a checksum of the others.
///
/// `cycle_id` deletes a random id that never existed, and a client can send any cookie. The checksum tells
/// such ids from that of a session which has not reached this instance, and whose logout needs a tombstone.
/// It is no secret, and grants nothing.
pub(super) fn with_checksum(id: Id) -> Id {
    let mut bytes = id.0.to_le_bytes();
    let (random, checksum) = bytes.split_at_mut(RANDOM_BYTES);
    checksum.copy_from_slice(&Sha256::digest(random)[..checksum.len()]);
    Id(i128::from_le_bytes(bytes))
}

pub(super) fn has_checksum(id: &Id) -> bool {
    with_checksum(*id) == *id
}
