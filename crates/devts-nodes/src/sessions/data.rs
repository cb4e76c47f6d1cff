//! The stored form of a session, and how a save finds out whether its request changed the session.
//!
//! `tower-sessions` passes the whole record to `save`, even if the request only read it. Comparing that
//! record with the stored one is not enough: they also differ if another request has changed the session in
//! the meantime, and writing the record would then revert that change. So `load` adds a [`Baseline`] to the
//! record, which comes back with the save.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use tower_sessions_core::session::Record;
use tower_sessions_core::session_store::{Error, Result};

/// The key of the [`Baseline`] in the data of a loaded record. It is never stored.
pub(super) const BASELINE_KEY: &str = "devts.loaded";

/// The data of a session. It is sorted, so that equal data has equal bytes.
pub(super) type Data = BTreeMap<String, Value>;

/// The value of a session's key, as JSON. Unknown fields are ignored.
///
/// The expiry date is not part of it, so that a renewal leaves the value unchanged.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredSession {
    /// See [`Head`]. It is `None` if the last release wrote the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    group: Option<u8>,
    /// Whether the request that created the session wrote this value.
    #[serde(default, rename = "new", skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_new: bool,
    data: Data,
    /// The [`Baseline::load_id`] of the request that wrote this value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    writer: Option<u64>,
    /// The numbers of the endings of its user that existed when this value was written: see [`super::users`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) endings: Vec<u64>,
}

/// The first fields of a [`StoredSession`], which decide how early it is evicted.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Head {
    /// A hash of the names in the session's data. The sessions of a crawler have other names than those of
    /// logged-in users, and thus almost always another group.
    pub(super) group: u8,
    pub(super) is_new: bool,
}

impl Head {
    /// Reads only the start of the value, because this runs in the node's turn for every write.
    pub(super) fn decode(bytes: &[u8]) -> Option<Head> {
        let rest = bytes.strip_prefix(br#"{"group":"#)?;
        let (group, rest) = rest.split_at(rest.iter().position(|byte| *byte == b',')?);
        Some(Head {
            group: str::from_utf8(group).ok()?.parse().ok()?,
            is_new: rest.starts_with(br#","new":true"#),
        })
    }
}

/// Returns whether a stored session of any release has no data. Like [`Head::decode`], it reads only the
/// start.
pub(super) fn has_no_data(bytes: &[u8]) -> bool {
    // The data is the first object inside the value.
    let data = bytes.iter().skip(1).skip_while(|byte| **byte != b'{');
    data.take(2).eq(b"{}")
}

/// What a request saw when it loaded its session.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Baseline {
    /// A number that identifies the load.
    pub(super) load_id: u64,
    /// The hashed key of the session.
    pub(super) key: String,
    /// Empty if the request has created an empty session, which was not stored.
    pub(super) data: Data,
    /// The numbers of the endings of its user, all of which the session has survived.
    pub(super) endings: Vec<u64>,
}

impl Baseline {
    /// Returns `None` if the record was not loaded from the store, or has been cleared since.
    pub(super) fn from_record(record: &Record) -> Option<Baseline> {
        Baseline::deserialize(record.data.get(BASELINE_KEY)?).ok()
    }

    pub(super) fn remove(record: &mut Record) {
        record.data.remove(BASELINE_KEY);
    }

    /// Returns the data for a loaded record, including this baseline.
    pub(super) fn into_loaded(self) -> impl Iterator<Item = (String, Value)> {
        let baseline = serde_json::to_value(&self).expect("JSON values can be encoded as JSON");
        self.data.into_iter().chain([(BASELINE_KEY.to_owned(), baseline)])
    }
}

impl StoredSession {
    /// Returns the value that saving `record` would store.
    pub(super) fn from_record(record: &Record, baseline: Option<&Baseline>) -> StoredSession {
        let data = record.data.iter().filter(|(key, _)| *key != BASELINE_KEY);
        let data: Data = data.map(|(key, value)| (key.clone(), value.clone())).collect();
        let names = data.keys().fold(Sha256::new(), |names, name| names.chain_update(name).chain_update([0]));
        StoredSession {
            group: Some(names.finalize()[0]),
            is_new: false,
            data,
            writer: baseline.map(|baseline| baseline.load_id),
            endings: Vec::new(),
        }
    }

    pub(super) fn data(&self) -> &Data {
        &self.data
    }

    pub(super) fn into_data(self) -> Data {
        self.data
    }

    /// Returns `false` if the last release wrote this value, which does not list the endings.
    pub(super) fn lists_endings(&self) -> bool {
        self.group.is_some()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<StoredSession> {
        serde_json::from_slice(bytes).map_err(|error| {
            Error::Decode(format!("a key under `session/` does not hold a session: {error}. Delete the key"))
        })
    }

    pub(super) fn encode(&self) -> Result<Bytes> {
        let failed = |error| Error::Encode(format!("cannot store the session as JSON: {error}"));
        let bytes = serde_json::to_vec(self).map_err(failed)?;
        // Only the decoder limits nesting. A session beyond that limit would fail every later request.
        serde_json::from_slice::<StoredSession>(&bytes).map_err(failed)?;
        Ok(bytes.into())
    }

    /// Returns whether the data is still what the request loaded.
    pub(super) fn matches_baseline(&self, baseline: Option<&Baseline>) -> bool {
        baseline.is_some_and(|baseline| baseline.data == self.data)
    }

    /// Returns whether another request has emptied the session since this one loaded it. That may have been a
    /// logout, which a write of this value would undo.
    pub(super) fn was_emptied(&self, baseline: Option<&Baseline>, current: &StoredSession) -> bool {
        current.data.is_empty()
            && self.writer != current.writer
            && baseline.is_some_and(|baseline| !baseline.data.is_empty())
    }

    /// Returns whether this value clears a field of `current`. Many applications log out that way.
    pub(super) fn may_log_out(&self, current: &StoredSession) -> bool {
        let is_cleared = |name| self.data.get(name).is_none_or(Value::is_null);
        current.data.iter().any(|(name, value)| !value.is_null() && is_cleared(name))
    }

    /// Returns whether this value must be written over `current`.
    pub(super) fn must_overwrite(&self, baseline: Option<&Baseline>, current: &StoredSession) -> bool {
        // A request can save a change, revert it and save again. Its data then equals the baseline, but the
        // value that it replaces is its own.
        let replaces_own_write = self.writer == current.writer;
        self.data != current.data && (replaces_own_write || !self.matches_baseline(baseline))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_of_sessions_stays_readable() {
        let sample = br#"{"data":{"cart":[1,2],"user":"Ada"},"writer":7}"#;
        let data = Data::from([("user".into(), "Ada".into()), ("cart".into(), [1, 2].into())]);
        let stored = StoredSession { group: None, is_new: false, data, writer: Some(7), endings: Vec::new() };
        assert_eq!(StoredSession::decode(sample).unwrap(), stored);
        assert_eq!(stored.encode().unwrap(), &sample[..]);
        assert!(StoredSession::decode(br#"{"data":{},"from_a_later_release":1}"#).is_ok());
        assert_eq!(Head::decode(sample), None);
    }

    #[test]
    fn the_encoding_of_sessions_with_a_head_stays_readable() {
        let sample = br#"{"group":17,"new":true,"data":{"user":"Ada"},"endings":[9]}"#;
        let data = Data::from([("user".into(), "Ada".into())]);
        let stored = StoredSession { group: Some(17), is_new: true, data, writer: None, endings: vec![9] };
        assert_eq!(StoredSession::decode(sample).unwrap(), stored);
        assert_eq!(stored.encode().unwrap(), &sample[..]);
        assert_eq!(Head::decode(sample), Some(Head { group: 17, is_new: true }));
    }
}
