//! The writes that callers request, and the event that replicates them.

use super::map::Write;
use super::remote::{Lend, Put};
use bytes::Bytes;
use devts::Event;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The event that replicates one write or a batch of writes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Event)]
#[event("kv.write")]
pub struct Written {
    pub(crate) writes: Vec<Write>,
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
    /// Touches a key, unless it has expired or was renewed recently.
    RenewIfDue(String, Duration),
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
    /// Returns the keys that the job writes.
    pub(crate) fn keys(&self) -> Vec<&str> {
        match self {
            Job::Write(values, _) => values.iter().map(|(key, _)| key.as_str()).collect(),
            Job::WriteIf(_, key, ..) | Job::Delete(key) | Job::Touch(key, _) | Job::RenewIfDue(key, _) => {
                vec![key]
            }
        }
    }
}
