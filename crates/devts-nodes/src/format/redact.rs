//! Hides the session ids in keys from operators and logs.

use devts_store::__private::hash::hash_bytes;
use std::borrow::Cow;

/// The length of a session id of `tower-sessions`: 128 bits in URL-safe base64.
const ID_LEN: usize = 22;
pub(crate) const HIDDEN_PREFIX: &str = "session/(hidden ";

/// Returns a key in a form that is safe to display.
///
/// The session store keeps a hash of each id, but a session from 0.1.0 or 0.1.1 can have the id itself in its
/// key until it is migrated. This replaces such an id, which is a credential, with a short checksum that
/// tells the keys apart. All other keys are returned unchanged.
///
/// # Examples
///
/// ```
/// use devts_nodes::redact_key;
///
/// assert_eq!(redact_key("flag/dark"), "flag/dark");
/// assert!(redact_key("session/q2UpaXhwXGtbm0Tb1Ad-_w").starts_with("session/(hidden "));
/// ```
pub fn redact_key(key: &str) -> Cow<'_, str> {
    match plain_session_id(key) {
        // The 32 bits of the checksum leave far too many candidates to guess the id from.
        Some(id) => format!("{HIDDEN_PREFIX}{:08x})", hash_bytes(id.as_bytes()) as u32).into(),
        None => key.into(),
    }
}

/// Returns the id in a key of the form in which 0.1.0 stores a session.
pub(super) fn plain_session_id(key: &str) -> Option<&str> {
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    key.strip_prefix("session/").filter(|id| id.len() == ID_LEN && id.bytes().all(is_base64))
}
