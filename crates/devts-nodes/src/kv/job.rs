//! Pending writes to the map, and the request that checks whether a write has been replicated.

use super::entry::Version;
use super::remote::{Lend, Put};
use bytes::Bytes;
use devts::Event;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Queries whether a node has applied this version of a key, or a later one.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("kv.has", codec = "cbor", reply = bool)]
pub(crate) struct Has {
    pub(crate) key: String,
    pub(crate) version: Version,
}

/// A write that a local task or a remote client has requested.
#[derive(Clone, Debug)]
pub(crate) enum Job {
    /// Sets keys, with an optional TTL.
    Write(Vec<(String, Option<Bytes>)>, Option<Duration>),
    /// Sets one key if it meets a condition, with an optional TTL.
    WriteIf(Condition, String, Bytes, Option<Duration>),
    Delete(String),
    Touch(String, Duration),
}

/// What a conditional write requires of its key in the local replica.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Condition {
    Absent,
    Present,
}

impl From<Put> for Job {
    fn from(Put { key, value }: Put) -> Job {
        match value {
            Some(_) => Job::Write(vec![(key, value)], None),
            None => Job::Delete(key),
        }
    }
}

impl From<Lend> for Job {
    fn from(Lend { key, value, ttl }: Lend) -> Job {
        match value {
            Some(_) => Job::Write(vec![(key, value)], Some(ttl)),
            None => Job::Touch(key, ttl),
        }
    }
}

impl Job {
    /// Returns the first key. All keys of a job travel in one event, so one key is enough to confirm its
    /// replication.
    pub(crate) fn key(&self) -> Option<&str> {
        match self {
            Job::Write(values, _) => values.first().map(|(key, _)| key.as_str()),
            Job::WriteIf(_, key, ..) | Job::Delete(key) | Job::Touch(key, _) => Some(key),
        }
    }
}
