//! `Job`: the stored fields of one job, and its size as it counts towards the limits.

use crate::queue::report::JobId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a job is charged beyond its payload and key. It covers the other fields and an error message, so a
/// failure never needs space that the push has not reserved. Changing it would change what `Push` does.
const OVERHEAD: usize = 512;

/// Returns the size of a job, as it counts towards the limits.
pub(crate) fn weight(payload: &[u8], key: &str) -> u64 {
    (payload.len() + key.len() + OVERHEAD) as u64
}

/// How many jobs one job can push in bulk, and what it is charged for each. Changing either would change what
/// `PushAll` does.
pub(crate) const MAX_CHILDREN: usize = 3_000_000;
const CHILD_BYTES: u64 = 16;
/// The number of children from which a warning is logged.
pub(crate) const MANY_CHILDREN: usize = MAX_CHILDREN / 5 * 4;

/// The jobs that a job has pushed in bulk, by their marks.
type Children = BTreeMap<u64, JobId>;

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A stored job. Times are in milliseconds since the Unix epoch. The times of a push and of a death are those
/// of the store, and all others are those of the queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) payload: Bytes,
    /// The deduplication key, or empty.
    pub(super) key: String,
    pub(super) pushed: u64,
    pub(super) state: State,
    /// The attempts in which the handler failed.
    pub(super) failures: u32,
    /// The attempts whose worker stopped renewing its claim.
    pub(super) losses: u32,
    /// The attempts whose worker could not decode the payload.
    pub(super) rejections: u32,
    /// Why the last attempt did not complete.
    pub(super) error: String,
    /// Whether the job waits while another one with its key is running.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_exclusive: bool,
    /// Whether the job ends with its current attempt, because it was replaced or an earlier run has completed
    /// it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_replaced: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) children: Option<Box<Children>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum State {
    Waiting { due: u64 },
    Running { worker: u64, claim: u64, due: u64, since: u64 },
    Dead { since: u64 },
}

impl Job {
    pub(super) fn new(payload: Bytes, key: String, pushed: u64, due: u64) -> Job {
        Job {
            payload,
            key,
            pushed,
            state: State::Waiting { due },
            failures: 0,
            losses: 0,
            rejections: 0,
            error: String::new(),
            is_exclusive: false,
            is_replaced: false,
            children: None,
        }
    }

    pub(super) fn weight(&self) -> u64 {
        weight(&self.payload, &self.key) + self.count_children() as u64 * CHILD_BYTES
    }

    pub(super) fn count_children(&self) -> usize {
        self.children.as_ref().map_or(0, |children| children.len())
    }

    pub(super) fn child(&self, mark: u64) -> Option<JobId> {
        self.children.as_ref()?.get(&mark).copied()
    }

    pub(super) fn add_child(&mut self, mark: u64, id: JobId) {
        self.children.get_or_insert_default().insert(mark, id);
    }

    /// Returns a running job to the place in the queue that it was claimed from.
    pub(super) fn put_back(&mut self) {
        if let State::Running { due, .. } = self.state {
            self.state = State::Waiting { due };
        }
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(self.state, State::Running { .. })
    }

    pub(super) fn holds_key(&self) -> bool {
        !self.key.is_empty() && !matches!(self.state, State::Dead { .. })
    }
}
