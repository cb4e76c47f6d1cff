//! The write operations that callers request.

use super::map::KvMap;
use super::remote::{PutRequest, PutWithTtlRequest};
use crate::limits::WriteError;
use bytes::Bytes;
use std::time::Duration;

/// A write that a local task or a remote client has requested.
#[derive(Clone, Debug)]
pub(crate) enum Operation {
    /// Sets keys atomically.
    Put { values: Vec<(String, Option<Bytes>)>, ttl: Option<Duration> },
    /// Sets a key that has no value in the local replica.
    Create { key: String, value: Bytes, ttl: Option<Duration> },
    /// Sets a key that has a value in the local replica.
    Update { key: String, value: Bytes, ttl: Option<Duration> },
    /// Writes a tombstone.
    Delete { key: String },
    /// Writes tombstones that are kept for as long as the values could live.
    Revoke { keys: Vec<String> },
    /// Renews the TTL of a key.
    Touch { key: String, ttl: Duration },
    /// Touches a key, unless it has expired or was renewed recently.
    RenewIfDue { key: String, ttl: Duration },
    /// Sets a key to its value in a backup, if [the map accepts that](KvMap::accepts_restore).
    Restore { key: String, value: Bytes, ttl: Option<Duration>, overwrites: bool },
}

/// What the caller of an [`Operation`] may write, and what it waits for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WriteOptions {
    /// Whether every replica must confirm the write.
    pub(super) is_everywhere: bool,
    /// Whether the write waits for its fsync, even if that is deferred for its prefix.
    pub(super) forces_fsync: bool,
    pub(super) may_write_reserved: bool,
}

impl From<PutRequest> for Operation {
    fn from(PutRequest { key, value }: PutRequest) -> Operation {
        match value {
            Some(_) => Operation::Put { values: vec![(key, value)], ttl: None },
            None => Operation::Delete { key },
        }
    }
}

impl From<PutWithTtlRequest> for Operation {
    fn from(PutWithTtlRequest { key, value, ttl }: PutWithTtlRequest) -> Operation {
        match value {
            Some(_) => Operation::Put { values: vec![(key, value)], ttl: Some(ttl) },
            None => Operation::Touch { key, ttl },
        }
    }
}

impl Operation {
    /// Returns the keys that the operation writes.
    pub(crate) fn keys(&self) -> Vec<&str> {
        match self {
            Operation::Put { values, .. } => values.iter().map(|(key, _)| key.as_str()).collect(),
            Operation::Revoke { keys } => keys.iter().map(String::as_str).collect(),
            Operation::Create { key, .. }
            | Operation::Update { key, .. }
            | Operation::Delete { key }
            | Operation::Touch { key, .. }
            | Operation::RenewIfDue { key, .. }
            | Operation::Restore { key, .. } => vec![key],
        }
    }

    /// Fails if the operation writes a reserved key.
    pub(super) fn check_unreserved(&self, map: &KvMap) -> Result<(), WriteError> {
        match self {
            Operation::Put { values, .. } => values.iter().try_for_each(|(key, _)| map.check_unreserved(key)),
            Operation::Delete { key } => map.check_removable(key),
            Operation::Revoke { keys } => keys.iter().try_for_each(|key| map.check_removable(key)),
            Operation::Create { key, .. }
            | Operation::Update { key, .. }
            | Operation::Touch { key, .. }
            | Operation::RenewIfDue { key, .. }
            | Operation::Restore { key, .. } => map.check_unreserved(key),
        }
    }

    /// Sets the TTL, if this operation writes values.
    pub(crate) fn set_ttl(&mut self, new: Duration) {
        if let Operation::Put { ttl, .. } | Operation::Create { ttl, .. } | Operation::Update { ttl, .. } =
            self
        {
            *ttl = Some(new);
        }
    }
}
