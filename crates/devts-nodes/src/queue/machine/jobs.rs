//! The jobs of one queue, and the indexes over them.
//!
//! Only the jobs are stored. The indexes are rebuilt when a state is decoded, and stay exact because a job
//! changes only by being removed and inserted again.

use super::command::RunLimits;
use super::job::{Job, State};
use super::postponed::Postponed;
use super::slot::Slot;
use super::timeline::Place;
use super::waiting::Waiting;
use crate::queue::header::Lane;
use crate::queue::report::JobId;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use siphasher::sip::SipHasher13;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Jobs {
    by_id: BTreeMap<JobId, Slot>,
    waiting: Waiting,
    /// By worker.
    running: BTreeSet<(u64, JobId)>,
    /// The number of running jobs in each lane that has any.
    running_by_lane: BTreeMap<Lane, u64>,
    dead: BTreeSet<JobId>,
    dead_by_time: BTreeSet<(u64, JobId)>,
    /// By the hash of their key. Several jobs can have the same key: a running job and its successor, and a
    /// dead letter that is retried after its key was reused.
    keys: BTreeSet<(u64, JobId)>,
    bytes: u64,
    dead_bytes: u64,
    pub(super) postponed: Postponed,
}

const FIRST: JobId = JobId(0);
const LAST: JobId = JobId(u64::MAX);

/// Keys often come from the users of a service, who must not be able to make many of them collide.
fn hash_key(key: &str) -> u64 {
    SipHasher13::new().hash(key.as_bytes())
}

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
            self.keys.insert((hash_key(&job.key), id));
        }
        self.bytes += job.weight();
        self.by_id.insert(id, Slot::new(job));
    }

    pub(super) fn remove(&mut self, id: JobId) -> Option<Job> {
        self.postponed.forget(id);
        self.take(id)
    }

    /// Removes a job that may be inserted again.
    fn take(&mut self, id: JobId) -> Option<Job> {
        let job = self.by_id.remove(&id)?.into_job();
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
            self.keys.remove(&(hash_key(&job.key), id));
        }
        self.bytes -= job.weight();
        Some(job)
    }

    /// Changes a job. A replaced job is removed instead if the change ends its attempt.
    pub(super) fn update(&mut self, id: JobId, change: impl FnOnce(&mut Job)) {
        if let Some(mut job) = self.take(id) {
            change(&mut job);
            if !job.is_replaced || job.is_running() {
                self.insert(id, job);
            } else {
                self.postponed.forget(id);
            }
        }
    }

    pub(super) fn postpone(&mut self, id: JobId, delay: u64, now: u64) {
        let Some(lane) = self.get(id).map(|job| Lane::of_payload(&job.payload)) else { return };
        self.postponed.record(id, lane, delay, now);
        self.update(id, |job| job.state = State::Waiting { due: now.saturating_add(delay) });
    }

    /// Returns whether a job is postponed, or the next job waits for a retry.
    pub(super) fn has_retries(&self) -> bool {
        let has_failed = |(_, id): Place| self.get(id).is_some_and(|job| job.failures > 0);
        !self.postponed.is_empty() || self.first_waiting().is_some_and(has_failed)
    }

    pub(super) fn get(&self, id: JobId) -> Option<Cow<'_, Job>> {
        self.by_id.get(&id).map(Slot::job)
    }

    pub(super) fn is_running(&self, id: JobId) -> bool {
        self.get(id).is_some_and(|job| job.is_running())
    }

    /// Returns the waiting and running jobs that have this deduplication key.
    pub(super) fn with_key(&self, key: &str) -> impl Iterator<Item = JobId> {
        let hash = hash_key(key);
        let candidates = self.keys.range((hash, FIRST)..=(hash, LAST)).map(|(_, id)| *id);
        candidates.filter(move |id| self.get(*id).is_some_and(|job| job.key == key))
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
            limits.per_lane.is_none_or(|limit| running < limit)
        };
        let is_blocked =
            |job: Cow<'_, Job>| job.is_exclusive && self.with_key(&job.key).any(|id| self.is_running(id));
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

    pub(super) fn count_waiting_in(&self, lane: Lane) -> u64 {
        self.waiting.count_in(lane)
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

    pub(super) fn unfinished_bytes(&self) -> u64 {
        self.bytes - self.dead_bytes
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
        serializer.collect_map(self.by_id.iter().map(|(id, slot)| (id, slot.job())))
    }
}

impl<'de> Deserialize<'de> for Jobs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Jobs, D::Error> {
        deserializer.deserialize_map(JobsVisitor)
    }
}

/// Packs each job as it is decoded, so that the jobs are never all in memory in their larger form.
struct JobsVisitor;

impl<'de> Visitor<'de> for JobsVisitor {
    type Value = Jobs;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Jobs, A::Error> {
        let mut jobs = Jobs::default();
        while let Some((id, job)) = entries.next_entry()? {
            jobs.insert(id, job);
        }
        Ok(jobs)
    }
}
