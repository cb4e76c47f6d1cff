//! A write to the map that has yet to be performed, and the request that confirms one.

use super::entry::Version;
use super::remote::{Lend, Put};
use bytes::Bytes;
use devts::Event;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Asks whether a write has come to a node.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("kv.has", codec = "cbor", reply = bool)]
pub(crate) struct Has {
    pub(crate) key: String,
    pub(crate) version: Version,
}

/// What a task or another node wants to change.
#[derive(Clone, Debug)]
pub(crate) enum Job {
    /// Sets keys, perhaps for a time only.
    Write(Vec<(String, Option<Bytes>)>, Option<Duration>),
    Delete(String),
    Touch(String, Duration),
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
    /// One of the keys. All are written with one event.
    pub(crate) fn key(&self) -> Option<&str> {
        match self {
            Job::Write(values, _) => values.first().map(|(key, _)| key.as_str()),
            Job::Delete(key) | Job::Touch(key, _) => Some(key),
        }
    }
}
