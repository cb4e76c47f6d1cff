//! `QueueError`: why a job was not queued, or may not have been.

use devts_store::StoreError;
use std::fmt;

/// An error from [`Queue::push`](super::Queue::push).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueueError {
    /// The queue has reached its [capacity](super::Queue::capacity).
    #[non_exhaustive]
    Full {
        /// The name of the queue.
        queue: String,
        /// The number of jobs in the queue, including the dead letters, which use none of its capacity.
        jobs: u64,
        /// The number of dead letters in the queue.
        dead: u64,
    },
    /// The queue has used up its share of the [joint limit](super#limits), or 256 other queues hold jobs.
    AllFull,
    /// The job cannot be encoded, or the job, its key, its delay or the name of the queue is too long.
    Invalid {
        /// The reason.
        reason: String,
    },
    /// The store did not confirm the job. See [`QueueError::may_be_queued`].
    Store(StoreError),
    /// The request of a [`RemoteQueues`](super::RemoteQueues) failed.
    #[non_exhaustive]
    Remote {
        /// The reason.
        reason: String,
        /// Whether the job may be in the queue nevertheless.
        may_be_queued: bool,
    },
    /// The job that called [`Queue::push_all`](super::Queue::push_all) has completed in another run, or was
    /// deleted.
    ParentEnded,
}

impl QueueError {
    /// Returns whether the job may be in the queue despite this error, in which case pushing it again can
    /// make it run twice.
    ///
    /// ```
    /// use devts_nodes::queue::QueueError;
    /// use devts_nodes::store::StoreError;
    ///
    /// assert!(QueueError::Store(StoreError::Unknown).may_be_queued());
    /// assert!(!QueueError::Store(StoreError::NoMajority).may_be_queued());
    /// ```
    pub fn may_be_queued(&self) -> bool {
        matches!(
            self,
            QueueError::Store(StoreError::Unknown | StoreError::Stopped)
                | QueueError::Remote { may_be_queued: true, .. }
        )
    }
}

impl fmt::Display for QueueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            QueueError::Full { queue, jobs, dead } => write!(
                f,
                "cannot push the job: queue {queue:?} is full with {} unfinished jobs. Add workers, raise its \
                 `capacity`, or use `push_all`, which waits for space",
                jobs - dead
            ),
            QueueError::AllFull => f.write_str(
                "cannot push the job: the queues have reached their joint limit in size, or 256 queues. \
                 Run `devts queue list` to see which of them are not draining",
            ),
            QueueError::Invalid { reason } | QueueError::Remote { reason, may_be_queued: false } => {
                write!(f, "cannot push the job: {reason}")
            }
            QueueError::Remote { reason, .. } => {
                write!(
                    f,
                    "the job may or may not be queued, so pushing it again can make it run twice: {reason}"
                )
            }
            QueueError::ParentEnded => f.write_str(
                "cannot push the job: the job that pushes it has completed in another run, or was deleted",
            ),
            QueueError::Store(_) if self.may_be_queued() => f.write_str(
                "the job may or may not be queued, because the response was lost or this node stopped: \
                 pushing it again can make it run twice",
            ),
            QueueError::Store(error) => write!(f, "cannot push the job: {error}"),
        }
    }
}

impl std::error::Error for QueueError {}

impl From<StoreError> for QueueError {
    fn from(error: StoreError) -> QueueError {
        QueueError::Store(error)
    }
}
