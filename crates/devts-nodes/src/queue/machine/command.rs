//! The commands of the state machine, and their replies.
//!
//! Commands are stored and replayed, so a variant never changes its fields or its effect: new behaviour needs
//! a new variant. To keep that rare, limits and retry policies are decided by the caller and travel in the
//! command. Times and delays are in milliseconds.

use crate::queue::report::{JobId, Selection};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A command of [`Queues`](super::Queues). Only this crate creates them.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Command(pub(in crate::queue) Operation);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::queue) enum Operation {
    Push { queue: String, job: NewJob, bounds: Bounds },
    Exchange { queue: String, exchange: Exchange },
    Expire { queue: String, expiry: Expiry },
    RetryDead { queue: String, jobs: Selection },
    DeleteDead { queue: String, jobs: Selection },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::queue) struct NewJob {
    pub(in crate::queue) payload: Bytes,
    /// The deduplication key, or empty.
    pub(in crate::queue) key: String,
    pub(in crate::queue) delay: u64,
}

/// The limits that a push must not exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::queue) struct Bounds {
    pub(in crate::queue) jobs: u64,
    pub(in crate::queue) bytes: u64,
    pub(in crate::queue) total_bytes: u64,
    pub(in crate::queue) queues: u64,
}

/// The only command of a worker: it reports outcomes, renews the worker's claims and claims further jobs.
///
/// A worker repeats it after an unknown outcome, so it must be safe to apply twice and out of order. That is
/// why it states a total instead of a number of jobs to add, and why each outcome names its claim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::queue) struct Exchange {
    pub(in crate::queue) worker: u64,
    pub(in crate::queue) node: u64,
    pub(in crate::queue) reports: Vec<Report>,
    /// The worker claims due jobs until it holds this many.
    pub(in crate::queue) limit: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::queue) struct Report {
    pub(in crate::queue) job: JobId,
    pub(in crate::queue) claim: u64,
    pub(in crate::queue) outcome: Outcome,
}

/// How an attempt ended. A job without a `retry` delay becomes a dead letter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::queue) enum Outcome {
    Completed,
    Failed {
        error: String,
        retry: Option<u64>,
    },
    Undecodable {
        error: String,
        retry: Option<u64>,
    },
    /// The worker is stopping. This does not count as an attempt.
    Released,
}

/// Takes all jobs away from a worker, unless it has renewed its claims since `renewed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::queue) struct Expiry {
    pub(in crate::queue) worker: u64,
    pub(in crate::queue) renewed: u64,
    /// A job that has lost this many workers becomes a dead letter.
    pub(in crate::queue) max_losses: u32,
    /// The longest delay after a job's second loss. It doubles with each further loss.
    pub(in crate::queue) backoff: u64,
}

/// The reply to a [`Command`].
#[derive(Debug)]
pub struct Reply(pub(in crate::queue) Response);

#[derive(Debug, PartialEq, Eq)]
pub(in crate::queue) enum Response {
    Pushed(JobId),
    Duplicate(JobId),
    Full {
        jobs: u64,
        dead: u64,
    },
    AllFull,
    Held(Held),
    /// The number of jobs that the command affected.
    Count(u64),
}

/// The state of a worker after an [`Exchange`].
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::queue) struct Held {
    /// All jobs that the worker holds, in the order of their ids. Earlier claims are included, because their
    /// reply may have been lost.
    pub(in crate::queue) jobs: Vec<Claimed>,
    /// When the next job is due and how long that is from now, if no job is due yet.
    pub(in crate::queue) upcoming: Option<(u64, u64)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::queue) struct Claimed {
    pub(in crate::queue) id: JobId,
    /// The log index of the command that claimed the job.
    pub(in crate::queue) claim: u64,
    pub(in crate::queue) payload: Bytes,
    pub(in crate::queue) failures: u32,
    pub(in crate::queue) rejections: u32,
}
