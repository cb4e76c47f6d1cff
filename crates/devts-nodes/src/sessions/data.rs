//! The stored form of a session, and how a save finds out whether its request changed the session.
//!
//! `tower-sessions` passes the whole record to `save`, even if the request only read it. Comparing that
//! record with the stored one is not enough: they also differ if another request has changed the session in
//! the meantime, and writing the record would then revert that change. So `load` adds a [`Baseline`] to the
//! record, which comes back with the save.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use tower_sessions_core::session::Record;
use tower_sessions_core::session_store::{Error, Result};

/// The key of the [`Baseline`] in the data of a loaded record. It is never stored.
const BASELINE_KEY: &str = "devts.loaded";

/// The data of a session. It is sorted, so that equal data has equal bytes.
type Data = BTreeMap<String, Value>;

/// The value of a session's key, as JSON. Unknown fields are ignored.
///
/// The expiry date is not part of it, so that a renewal leaves the value unchanged.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredSession {
    data: Data,
    /// The [`Baseline::load_id`] of the request that wrote this value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    writer: Option<u64>,
}

/// What a request saw when it loaded its session.
#[derive(Debug, Deserialize)]
pub(super) struct Baseline {
    /// A number that identifies the load.
    load_id: u64,
    data: Data,
}

impl Baseline {
    /// Returns `None` if the record was not loaded from the store, or has been cleared since.
    pub(super) fn from_record(record: &Record) -> Option<Baseline> {
        Baseline::deserialize(record.data.get(BASELINE_KEY)?).ok()
    }

    pub(super) fn remove(record: &mut Record) {
        record.data.remove(BASELINE_KEY);
    }
}

impl StoredSession {
    /// Returns the value that saving `record` would store.
    pub(super) fn from_record(record: &Record, baseline: Option<&Baseline>) -> StoredSession {
        let data = record.data.iter().filter(|(key, _)| *key != BASELINE_KEY);
        StoredSession {
            data: data.map(|(key, value)| (key.clone(), value.clone())).collect(),
            writer: baseline.map(|baseline| baseline.load_id),
        }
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

    /// Returns the data for a loaded record, including its baseline.
    pub(super) fn into_loaded(mut self, load_id: u64) -> impl Iterator<Item = (String, Value)> {
        let baseline = serde_json::json!({ "load_id": load_id, "data": self.data });
        self.data.insert(BASELINE_KEY.to_owned(), baseline);
        self.data.into_iter()
    }

    /// Returns whether the data is still what the request loaded.
    pub(super) fn matches_baseline(&self, baseline: Option<&Baseline>) -> bool {
        baseline.is_some_and(|baseline| baseline.data == self.data)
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
        let stored = StoredSession { data, writer: Some(7) };
        assert_eq!(StoredSession::decode(sample).unwrap(), stored);
        assert_eq!(stored.encode().unwrap(), &sample[..]);
        assert!(StoredSession::decode(br#"{"data":{},"from_a_later_release":1}"#).is_ok());
    }
}
