//! The types that describe queues and jobs to operators.
//!
//! They travel between releases as CBOR with named fields, so a new field needs a default.

use bytes::Bytes;
use devts::NodeId;
use devts::errors::DecodeError;
use devts_store::__private::decode_without_loss;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;
use std::time::Duration;

/// The id of a job. It is unique among all queues of a store, and stays the same across attempts.
///
/// Other systems need an [`IdempotencyKey`](super::IdempotencyKey) instead, because ids repeat in every
/// store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JobId(pub(super) u64);

impl JobId {
    /// Returns the id as a number. Jobs that were pushed later have higher numbers.
    pub fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for JobId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<JobId, ParseIntError> {
        text.parse().map(JobId)
    }
}

/// The dead letters, or the waiting jobs, to retry or delete. A [`JobId`] converts into it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Selection {
    /// The job with this id.
    One(JobId),
    /// All dead letters of the queue, or all its waiting jobs.
    All,
}

impl From<JobId> for Selection {
    fn from(id: JobId) -> Selection {
        Selection::One(id)
    }
}

/// The depth, age and failures of one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct QueueStats {
    /// The name of the queue.
    pub name: String,
    /// The jobs that are due and wait for a worker.
    pub ready: u64,
    /// The jobs that wait for their delay or for a retry.
    pub delayed: u64,
    /// The jobs that a worker has claimed.
    pub running: u64,
    /// The dead letters.
    pub dead: u64,
    /// The dead letters so far that were removed because of their [age](super::Queue::dead_retention) or
    /// their [number](super::Queue::dead_capacity).
    pub dead_removed: u64,
    /// How long the oldest ready job has been due. Zero if no job is ready.
    pub age: Duration,
    /// How long ago the oldest running job was claimed. Zero if no job is running.
    pub running_age: Duration,
    /// The jobs that have completed so far.
    pub completed: u64,
    /// The attempts so far that failed, lost their worker or could not decode their job.
    pub failures: u64,
    /// The size of all jobs, as it counts towards the limits.
    pub bytes: u64,
    /// The nodes that run jobs, each with its number of jobs.
    pub running_on: Vec<(NodeId, u64)>,
}

impl QueueStats {
    /// Returns the number of jobs that are ready, delayed or running.
    pub fn unfinished(&self) -> u64 {
        self.ready + self.delayed + self.running
    }
}

/// A dead letter: a job that is no longer retried automatically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeadJob {
    /// The id of the job.
    pub id: JobId,
    /// When the job was pushed, since the Unix epoch.
    pub pushed: Duration,
    /// When the job became a dead letter, since the Unix epoch.
    pub died: Duration,
    /// The attempts that failed, lost their worker or could not decode the job.
    pub attempts: u32,
    /// Why the last attempt did not complete.
    pub error: String,
    /// The job, encoded as CBOR.
    pub payload: Bytes,
}

impl DeadJob {
    /// Decodes the job.
    ///
    /// # Errors
    ///
    /// Fails if the payload is not a `T`, or has data in a field that `T` does not know. A script that
    /// repairs dead letters would otherwise push them again without that data.
    pub fn decode<T: Serialize + DeserializeOwned>(&self) -> Result<T, DecodeError> {
        decode_without_loss(&self.payload)
    }
}
