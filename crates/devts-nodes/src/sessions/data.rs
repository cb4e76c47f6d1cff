//! The stored form of a session, and how a save finds out whether its request changed the session.
//!
//! `tower-sessions` passes the whole record to `save`, even if the request only read it. Comparing that
//! record with the stored one is not enough: they also differ if another request has changed the session in
//! the meantime, and writing the record would then revert that change. So `load` adds a [`Baseline`] to the
//! record, which comes back with the save.

use crate::session_policy::eviction::has_no_data;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fmt::Display;
use tower_sessions_core::session::Record;
use tower_sessions_core::session_store::{Error, Result};

/// The key of the [`Baseline`] in the data of a loaded record. It is never stored.
pub(super) const BASELINE_KEY: &str = "devts.loaded";

/// The value of a session without data.
pub(super) const EMPTY: &str = r#"{"data":{}}"#;
/// How deeply a value in a session may be nested. `serde_json` decodes 127 levels, of which the session needs
/// two.
pub(super) const MAX_DEPTH: usize = 125;
/// The buffer for encoding a session starts with this many bytes.
const USUAL_SIZE: usize = 512;

/// The data of a session. It is sorted, so that equal data has equal bytes.
pub(super) type Data = BTreeMap<String, Value>;

/// The value of a session's key, as JSON. Unknown fields are ignored.
///
/// The expiry date is not part of it, so that a renewal leaves the value unchanged.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredSession {
    /// See [`Head`](crate::session_policy::eviction::Head). It is `None` if 0.1.0 wrote the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) group: Option<u8>,
    /// Whether the request that created the session wrote this value.
    #[serde(default, rename = "new", skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_new: bool,
    pub(super) data: Data,
    /// The [`Baseline::load_id`] of the request that wrote this value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) writer: Option<u64>,
    /// The numbers of the endings of its user that existed when this value was written: see [`super::users`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) endings: Vec<u64>,
}

/// What a request saw when it loaded its session. Every request has one, so it is not decoded unless needed.
#[derive(Clone, Debug)]
pub(super) struct Baseline<'a> {
    /// A number that identifies the load.
    pub(super) load_id: u64,
    /// The hashed key of the session.
    pub(super) key: &'a str,
    /// The encoded [`StoredSession`]. It is [`EMPTY`] if the request has created an empty session, which was
    /// not stored.
    pub(super) value: &'a str,
    /// The numbers of the endings of its user, all of which the session has survived.
    pub(super) endings: Vec<u64>,
}

impl<'a> Baseline<'a> {
    /// Returns `None` if the record was not loaded from the store, or has been cleared since.
    pub(super) fn from_record(record: &'a Record) -> Option<Baseline<'a>> {
        Baseline::from_json(record.data.get(BASELINE_KEY)?)
    }

    pub(super) fn from_json(json: &'a Value) -> Option<Baseline<'a>> {
        let (load_id, key, value, endings) = Deserialize::deserialize(json).ok()?;
        Some(Baseline { load_id, key, value, endings })
    }

    pub(super) fn add_to(self, record: &mut Record) {
        let json = vec![self.load_id.into(), self.key.into(), self.value.into(), self.endings.into()];
        record.data.insert(BASELINE_KEY.to_owned(), Value::Array(json));
    }

    pub(super) fn has_data(&self) -> bool {
        !has_no_data(self.value.as_bytes())
    }

    pub(super) fn data(&self) -> Result<Data> {
        StoredSession::decode(self.value.as_bytes()).map(StoredSession::into_data)
    }
}

impl StoredSession {
    /// Returns the value that saving `record` would store.
    pub(super) fn from_record(record: &Record, baseline: Option<&Baseline>) -> StoredSession {
        let data: Data = user_data(record).map(|(key, value)| (key.clone(), value.clone())).collect();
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

    /// Returns `false` if 0.1.0 wrote this value, which does not list the endings.
    pub(super) fn lists_endings(&self) -> bool {
        self.group.is_some()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<StoredSession> {
        serde_json::from_slice(bytes).map_err(|error| {
            Error::Decode(format!("a key under `session/` does not hold a session: {error}. Delete the key"))
        })
    }

    pub(super) fn encode(&self) -> Result<Bytes> {
        let failed = |why: &dyn Display| Error::Encode(format!("cannot store the session as JSON: {why}"));
        // A session that the decoder refuses would fail every later request.
        self.data
            .values()
            .try_for_each(|value| check_decodable(value, MAX_DEPTH))
            .map_err(|why| failed(&why))?;
        let mut bytes = Vec::with_capacity(USUAL_SIZE);
        serde_json::to_writer(&mut bytes, self).map_err(|error| failed(&error))?;
        // The map keeps this allocation, so it must have no spare capacity.
        Ok(Bytes::copy_from_slice(&bytes))
    }

    /// Returns whether saving `record` would leave the data as it is.
    pub(super) fn has_data_of(&self, record: &Record) -> bool {
        user_data(record).count() == self.data.len()
            && user_data(record).all(|(name, value)| self.data.get(name) == Some(value))
    }

    /// Returns whether the data is still what the request loaded.
    pub(super) fn matches_baseline(&self, baseline: Option<&Baseline>) -> bool {
        baseline.is_some_and(|baseline| baseline.data().is_ok_and(|data| data == self.data))
    }

    /// Returns whether another request has emptied the session since this one loaded it. That may have been a
    /// logout, which a write of this value would undo.
    pub(super) fn was_emptied(&self, baseline: Option<&Baseline>, current: &StoredSession) -> bool {
        current.data.is_empty() && self.writer != current.writer && baseline.is_some_and(Baseline::has_data)
    }

    /// Returns whether this value clears a field of `current`. Many applications log out that way.
    pub(super) fn may_log_out(&self, current: &StoredSession) -> bool {
        current.data.iter().any(|(name, value)| is_cleared(value, self.data.get(name)))
    }

    /// Returns whether this value differs from `current` only because another request has changed the session
    /// since this one loaded it.
    pub(super) fn is_outdated(&self, baseline: Option<&Baseline>, current: &StoredSession) -> bool {
        // A request can save a change, revert it and save again. Its data then equals the baseline, but the
        // value that it replaces is its own.
        let replaces_own_write = self.writer == current.writer;
        !replaces_own_write && self.matches_baseline(baseline)
    }
}

fn user_data(record: &Record) -> impl Iterator<Item = (&String, &Value)> {
    record.data.iter().filter(|(name, _)| *name != BASELINE_KEY)
}

/// Returns whether a value, or any field inside it, is missing or `null` in `new`.
fn is_cleared(old: &Value, new: Option<&Value>) -> bool {
    match (old, new) {
        (Value::Null, _) => false,
        (_, None | Some(Value::Null)) => true,
        (Value::Object(fields), Some(new)) => fields.iter().any(|(name, old)| is_cleared(old, new.get(name))),
        _ => false,
    }
}

/// Finds the two things that `serde_json` encodes but cannot decode.
fn check_decodable(value: &Value, levels: usize) -> std::result::Result<(), &'static str> {
    match value {
        Value::Array(_) | Value::Object(_) if levels == 0 => Err("a value exceeds the recursion limit"),
        Value::Array(items) => items.iter().try_for_each(|item| check_decodable(item, levels - 1)),
        Value::Object(fields) if fields.keys().any(|name| name.starts_with("$serde_json::private")) => {
            Err("the names of fields that start with `$serde_json::private` are reserved")
        }
        Value::Object(fields) => fields.values().try_for_each(|field| check_decodable(field, levels - 1)),
        _ => Ok(()),
    }
}
