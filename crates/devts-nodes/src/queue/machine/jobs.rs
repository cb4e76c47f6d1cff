//! The jobs of one queue, and the indexes over them.
//!
//! Only the jobs are stored. The indexes are rebuilt when a state is decoded, and stay exact because a job
//! changes only by being removed and inserted again.

use super::command::RunLimits;
use super::waiting::{Place, Waiting};
use crate::queue::header::Lane;
use crate::queue::report::JobId;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};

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
    children: Option<Box<Children>>,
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

    fn holds_key(&self) -> bool {
        !self.key.is_empty() && !matches!(self.state, State::Dead { .. })
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Jobs {
    by_id: BTreeMap<JobId, Job>,
    waiting: Waiting,
    /// By worker.
    running: BTreeSet<(u64, JobId)>,
    /// The number of running jobs in each lane that has any.
    running_by_lane: BTreeMap<Lane, u64>,
    dead: BTreeSet<JobId>,
    dead_by_time: BTreeSet<(u64, JobId)>,
    /// Several jobs can have the same key: a running job and its successor, and a dead letter that is retried
    /// after its key was reused.
    keys: BTreeSet<(String, JobId)>,
    bytes: u64,
    dead_bytes: u64,
}

const FIRST: JobId = JobId(0);
const LAST: JobId = JobId(u64::MAX);

impl Jobs {
    pub(super) fn insert(&mut self, id: JobId, job: Job) {
        let lane = Lane::of_payload(&job.payload);
        match job.state {
            State::Waiting { due } => self.waiting.insert(lane, (due, id)),
            State::Running { worker, .. } => {
                self.running.insert((worker, id));
                *self.running_by_lane.entry(lane).or_default() += 1;
            }
            State::Dead { since } => {
                self.dead.insert(id);
                self.dead_by_time.insert((since, id));
                self.dead_bytes += job.weight();
            }
        }
        if job.holds_key() {
            self.keys.insert((job.key.clone(), id));
        }
        self.bytes += job.weight();
        self.by_id.insert(id, job);
    }

    pub(super) fn remove(&mut self, id: JobId) -> Option<Job> {
        let job = self.by_id.remove(&id)?;
        let lane = Lane::of_payload(&job.payload);
        match job.state {
            State::Waiting { due } => self.waiting.remove(lane, (due, id)),
            State::Running { worker, .. } => {
                self.running.remove(&(worker, id));
                if let Some(count @ 2..) = self.running_by_lane.remove(&lane) {
                    self.running_by_lane.insert(lane, count - 1);
                }
            }
            State::Dead { since } => {
                self.dead.remove(&id);
                self.dead_by_time.remove(&(since, id));
                self.dead_bytes -= job.weight();
            }
        }
        if job.holds_key() {
            self.keys.remove(&(job.key.clone(), id));
        }
        self.bytes -= job.weight();
        Some(job)
    }

    /// Changes a job. A replaced job is removed instead if the change ends its attempt.
    pub(super) fn update(&mut self, id: JobId, change: impl FnOnce(&mut Job)) {
        if let Some(mut job) = self.remove(id) {
            change(&mut job);
            if !job.is_replaced || matches!(job.state, State::Running { .. }) {
                self.insert(id, job);
            }
        }
    }

    pub(super) fn get(&self, id: JobId) -> Option<&Job> {
        self.by_id.get(&id)
    }

    pub(super) fn is_running(&self, id: JobId) -> bool {
        self.get(id).is_some_and(|job| matches!(job.state, State::Running { .. }))
    }

    /// Returns the waiting and running jobs that have this deduplication key.
    pub(super) fn with_key(&self, key: &str) -> impl Iterator<Item = JobId> + use<'_> {
        self.keys.range((key.to_owned(), FIRST)..=(key.to_owned(), LAST)).map(|(_, id)| *id)
    }

    /// Returns the waiting job that is due first, with its due time.
    pub(super) fn first_waiting(&self) -> Option<Place> {
        self.waiting.first()
    }

    /// Like [`Jobs::first_waiting`], among the jobs that the running ones allow to start.
    pub(super) fn first_startable(&self, limits: RunLimits) -> Option<Place> {
        if limits.per_queue.is_some_and(|limit| self.count_running() >= limit) {
            return None;
        }
        let is_open = |lane| {
            let running = self.running_by_lane.get(&lane).copied().unwrap_or_default();
            lane == Lane::NONE || limits.per_lane.is_none_or(|limit| running < limit)
        };
        let is_blocked =
            |job: &Job| job.is_exclusive && self.with_key(&job.key).any(|id| self.is_running(id));
        self.waiting.first_allowed(is_open, |id| !self.get(id).is_some_and(is_blocked))
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = JobId> {
        self.waiting.ids()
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
        self.waiting.count(now)
    }

    pub(super) fn count_running(&self) -> u64 {
        self.running.len() as u64
    }

    pub(super) fn held_by(&self, worker: u64) -> impl Iterator<Item = JobId> {
        self.running.range((worker, FIRST)..=(worker, LAST)).map(|(_, id)| *id)
    }

    pub(super) fn dead(&self) -> &BTreeSet<JobId> {
        &self.dead
    }

    /// Returns the job that has been dead longest, with the time of its death.
    pub(super) fn oldest_dead(&self) -> Option<(u64, JobId)> {
        self.dead_by_time.first().copied()
    }

    pub(super) fn dead_bytes(&self) -> u64 {
        self.dead_bytes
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
