//! The jobs of one queue, and the indexes over them.
//!
//! Only the jobs are stored. The indexes are rebuilt when a state is decoded, and stay exact because a job
//! changes only by being removed and inserted again.

use crate::queue::report::JobId;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};

/// What a job is charged beyond its payload and key. It covers the other fields and an error message, so a
/// failure never needs space that the push has not reserved. Changing it would change what `Push` does.
const OVERHEAD: usize = 512;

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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum State {
    Waiting { due: u64 },
    Running { worker: u64, claim: u64, due: u64, since: u64 },
    Dead { since: u64 },
}

impl Job {
    pub(super) fn weight(&self) -> u64 {
        (self.payload.len() + self.key.len() + OVERHEAD) as u64
    }

    /// Returns a running job to the place in the queue that it was claimed from.
    pub(super) fn put_back(&mut self) {
        if let State::Running { due, .. } = self.state {
            self.state = State::Waiting { due };
        }
    }

    fn holds_key(&self) -> bool {
        !self.key.is_empty() && !matches!(self.state, State::Dead { .. })
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Jobs {
    by_id: BTreeMap<JobId, Job>,
    /// By due time.
    waiting: BTreeSet<(u64, JobId)>,
    /// By worker.
    running: BTreeSet<(u64, JobId)>,
    dead: BTreeSet<JobId>,
    /// Several jobs can have the same key, because a dead letter can be retried after its key was reused.
    keys: BTreeSet<(String, JobId)>,
    bytes: u64,
}

const FIRST: JobId = JobId(0);
const LAST: JobId = JobId(u64::MAX);

impl Jobs {
    pub(super) fn insert(&mut self, id: JobId, job: Job) {
        match job.state {
            State::Waiting { due } => self.waiting.insert((due, id)),
            State::Running { worker, .. } => self.running.insert((worker, id)),
            State::Dead { .. } => self.dead.insert(id),
        };
        if job.holds_key() {
            self.keys.insert((job.key.clone(), id));
        }
        self.bytes += job.weight();
        self.by_id.insert(id, job);
    }

    pub(super) fn remove(&mut self, id: JobId) -> Option<Job> {
        let job = self.by_id.remove(&id)?;
        match job.state {
            State::Waiting { due } => self.waiting.remove(&(due, id)),
            State::Running { worker, .. } => self.running.remove(&(worker, id)),
            State::Dead { .. } => self.dead.remove(&id),
        };
        if job.holds_key() {
            self.keys.remove(&(job.key.clone(), id));
        }
        self.bytes -= job.weight();
        Some(job)
    }

    pub(super) fn update(&mut self, id: JobId, change: impl FnOnce(&mut Job)) {
        if let Some(mut job) = self.remove(id) {
            change(&mut job);
            self.insert(id, job);
        }
    }

    pub(super) fn get(&self, id: JobId) -> Option<&Job> {
        self.by_id.get(&id)
    }

    /// Returns a waiting or running job that has this deduplication key.
    pub(super) fn with_key(&self, key: &str) -> Option<JobId> {
        self.keys.range((key.to_owned(), FIRST)..=(key.to_owned(), LAST)).next().map(|(_, id)| *id)
    }

    /// Returns the waiting job that is due first, with its due time.
    pub(super) fn first_waiting(&self) -> Option<(u64, JobId)> {
        self.waiting.first().copied()
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = JobId> {
        self.waiting.iter().map(|(_, id)| *id)
    }

    /// Returns when the job that has been running longest was claimed.
    pub(super) fn oldest_claim(&self) -> Option<u64> {
        let claimed = |(_, id): &(u64, JobId)| match self.get(*id)?.state {
            State::Running { since, .. } => Some(since),
            _ => None,
        };
        self.running.iter().filter_map(claimed).min()
    }

    /// Returns the number of waiting jobs that are due at `now`, and the number that are not.
    pub(super) fn count_waiting(&self, now: u64) -> (u64, u64) {
        let delayed = self.waiting.range((now.saturating_add(1), FIRST)..).count();
        ((self.waiting.len() - delayed) as u64, delayed as u64)
    }

    pub(super) fn held_by(&self, worker: u64) -> impl Iterator<Item = JobId> {
        self.running.range((worker, FIRST)..=(worker, LAST)).map(|(_, id)| *id)
    }

    pub(super) fn dead(&self) -> &BTreeSet<JobId> {
        &self.dead
    }

    pub(super) fn len(&self) -> u64 {
        self.by_id.len() as u64
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Serialize for Jobs {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.by_id.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Jobs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Jobs, D::Error> {
        let mut jobs = Jobs::default();
        for (id, job) in BTreeMap::<JobId, Job>::deserialize(deserializer)? {
            jobs.insert(id, job);
        }
        Ok(jobs)
    }
}
