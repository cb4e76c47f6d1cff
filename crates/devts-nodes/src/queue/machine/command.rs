//! The commands of the state machine, and their replies.
//!
//! Commands are stored and replayed, so a variant never changes its fields or its effect: new behaviour needs
//! a new variant. To keep that rare, limits and retry policies are decided by the caller and travel in the
//! command. Times and delays are in milliseconds.
//!
//! Three commands are only applied, never sent: the Raft logs of 0.1.0 and 0.1.1 contain `Push` and
//! `Exchange`, and those up to 0.1.3 contain `Advance`.

use super::round::Round;
use crate::queue::capacity::{Capacity, Usage};
use crate::queue::report::{JobId, Selection};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A command of [`Queues`](super::Queues). Only this crate creates them.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Command(pub(crate) Operation);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Operation {
    Push { queue: String, job: NewJob, bounds: Bounds },
    Exchange { queue: String, exchange: Exchange },
    Expire { queue: String, expiry: Expiry },
    RetryDead { queue: String, jobs: Selection },
    DeleteDead { queue: String, jobs: Selection },
    RetryWaiting { queue: String, jobs: Selection },
    DeleteWaiting { queue: String, jobs: Selection },
    Advance { queue: String, from: Clock, by: u64 },
    PushAll { queue: String, batch: Batch },
    LimitedExchange { queue: String, exchange: Exchange, limits: RunLimits },
    RemoveDead { queue: String, retention: Retention },
    Raise { queue: String, capacity: Capacity },
}

impl Operation {
    pub(super) fn queue(&self) -> &str {
        match self {
            Operation::Push { queue, .. }
            | Operation::Exchange { queue, .. }
            | Operation::Expire { queue, .. }
            | Operation::RetryDead { queue, .. }
            | Operation::DeleteDead { queue, .. }
            | Operation::RetryWaiting { queue, .. }
            | Operation::DeleteWaiting { queue, .. }
            | Operation::Advance { queue, .. }
            | Operation::PushAll { queue, .. }
            | Operation::LimitedExchange { queue, .. }
            | Operation::RemoveDead { queue, .. }
            | Operation::Raise { queue, .. } => queue,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NewJob {
    pub(crate) payload: Bytes,
    /// The deduplication key, or empty.
    pub(crate) key: String,
    pub(crate) delay: u64,
}

/// Jobs that are pushed in order, up to the first one that exceeds the bounds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Batch {
    pub(crate) jobs: Vec<BatchJob>,
    pub(crate) bounds: Bounds,
    /// The queue and the id of the job that makes this push. It remembers the marks, and counts as
    /// running even if it has lost its claim.
    pub(crate) parent: Option<(String, JobId)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BatchJob {
    pub(crate) job: NewJob,
    pub(crate) on_conflict: OnConflict,
    /// The job is skipped if the parent has pushed one with this mark before.
    pub(crate) mark: Option<u64>,
}

/// What happens to a new job if an unfinished one has its key. If both stay, they never run at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum OnConflict {
    Discard,
    DiscardIfWaiting,
    /// A waiting job is removed. A running job finishes its attempt, and is not retried.
    Replace,
}

impl OnConflict {
    /// Returns whether the new job is discarded in favour of a running or a waiting one.
    pub(super) fn discards(self, is_running: bool) -> bool {
        match self {
            OnConflict::Discard => true,
            OnConflict::DiscardIfWaiting => !is_running,
            OnConflict::Replace => false,
        }
    }
}

/// How many jobs may run in the whole cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunLimits {
    pub(crate) per_queue: Option<u64>,
    pub(crate) per_lane: Option<u64>,
}

/// The dead letters to keep. The oldest are removed first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Retention {
    pub(crate) jobs: u64,
    pub(crate) bytes: u64,
    pub(crate) age: u64,
}

/// The time of a queue, in its two parts. An `Advance` applies only if neither has changed since it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Clock {
    /// The time of the store.
    pub(crate) time: u64,
    /// How far the queue is ahead of the store.
    pub(crate) offset: u64,
}

/// The limits that a push must not exceed. They include the dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bounds {
    pub(crate) jobs: u64,
    pub(crate) bytes: u64,
    pub(crate) total_bytes: u64,
    pub(crate) queues: u64,
}

/// The only command of a worker: it reports outcomes, renews the worker's claims and claims further jobs.
///
/// A worker repeats it after an unknown outcome, so it must be safe to apply twice and out of order. That is
/// why it states a total instead of a number of jobs to add, and why each outcome names its claim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Exchange {
    pub(crate) worker: u64,
    pub(crate) node: u64,
    pub(crate) reports: Vec<Report>,
    /// The worker claims due jobs until it holds this many.
    pub(crate) limit: u64,
    /// Whether the worker's node is draining.
    pub(crate) is_stopping: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) job: JobId,
    pub(crate) claim: u64,
    pub(crate) outcome: Outcome,
}

/// How an attempt ended. A job without a `retry` delay becomes a dead letter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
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
    /// The handler has asked to run again after a delay. This does not count as an attempt either.
    Postponed {
        delay: u64,
    },
}

/// Takes all jobs away from a worker, unless it has renewed its claims since `renewed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Expiry {
    pub(crate) worker: u64,
    pub(crate) renewed: u64,
    /// A job that has lost this many workers becomes a dead letter.
    pub(crate) max_losses: u32,
    /// The longest delay after a job's second loss. It doubles with each further loss.
    pub(crate) backoff: u64,
}

/// The reply to a [`Command`].
#[derive(Debug)]
pub struct Reply(pub(crate) Response);

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Response {
    Pushed(PushReply),
    Claims(WorkerClaims),
    /// The number of jobs that the command affected.
    Count(u64),
}

/// The reply to a push. It travels between releases as CBOR with named fields, so a new field needs a
/// default.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PushReply {
    /// A result for each job before the refused one.
    pub(crate) results: Vec<PushResult>,
    pub(crate) refusal: Option<Refusal>,
    /// What the queue holds after the push.
    pub(crate) usage: Usage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PushResult {
    Queued(JobId),
    /// The parent has pushed this job before.
    Repeated(JobId),
    /// The job was discarded in favour of the job `id`.
    Duplicate {
        id: JobId,
        is_running: bool,
        is_different: bool,
    },
}

impl PushResult {
    pub(crate) fn id(self) -> JobId {
        use PushResult::{Duplicate, Queued, Repeated};
        let (Queued(id) | Repeated(id) | Duplicate { id, .. }) = self;
        id
    }

    pub(crate) fn is_queued(self) -> bool {
        matches!(self, PushResult::Queued(_))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Refusal {
    Full,
    TooManyQueues,
    TooManyChildren,
    /// The parent has completed in another run, or was deleted.
    ParentEnded,
}

/// The state of a worker after an [`Exchange`].
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct WorkerClaims {
    /// All jobs that the worker holds, in the order of their ids. Earlier claims are included, because their
    /// reply may have been lost.
    pub(crate) jobs: Vec<ClaimedJob>,
    /// When the next job is due in store time, and how long that is from now, if no job is due yet.
    pub(crate) upcoming: Option<(u64, u64)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClaimedJob {
    pub(crate) id: JobId,
    /// The log index of the command that claimed the job.
    pub(crate) claim: u64,
    pub(crate) payload: Bytes,
    pub(crate) pushed: u64,
    pub(crate) failures: u32,
    pub(crate) rejections: u32,
    pub(crate) round: Round,
}
