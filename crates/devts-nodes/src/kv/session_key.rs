//! Recognizes the key of a session, which every replica must do even if it has no session store.

/// The length of the hash of a session id, in hex.
const HASH_LEN: usize = 32;

#[inline]
pub(crate) fn is_hashed_session_key(key: &str) -> bool {
    key.strip_prefix("session/~").is_some_and(|hash| hash.len() == HASH_LEN)
}
