//! Recognizes the logouts that are stored as plain deletes: all of 0.1.0, and those of sessions that a node
//! of 0.1.1 or 0.1.2 had not received.

use super::redact::plain_session_id;
use crate::kv::session_key::is_hashed_session_key;

/// Returns whether the session store uses keys of this form for its sessions.
pub(crate) fn is_session_key(key: &str) -> bool {
    is_hashed_session_key(key) || plain_session_id(key).is_some()
}
