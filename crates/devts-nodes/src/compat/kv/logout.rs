//! Recognizes the logouts in a journal of 0.1.0.

use super::redact::plain_session_id;
use crate::kv::map::{KvMap, Write};
use std::time::Duration;

/// Returns the TTL of the session that a write ends, if the write is a logout of 0.1.0. That release logs out
/// with a plain delete, whose tombstone a flood of other deletes would displace.
pub(crate) fn revoked_ttl(map: &KvMap, Write { key, entry }: &Write) -> Option<Duration> {
    let is_logout = entry.is_delete() && entry.retention().is_none() && plain_session_id(key).is_some();
    if is_logout { map.entry(key)?.lifetime() } else { None }
}
