//! Reads of the state: for workers and for operators.

use super::Queues;
use super::command::RunLimits;
use super::job::State;
use super::postponed::BacklogEstimate;
use super::state::{QueueState, millis};
use crate::queue::capacity::Usage;
use crate::queue::header::{Lane, content};
use crate::queue::report::{DeadJob, JobId, QueueStats};
use bytes::Bytes;
use devts::NodeId;
use devts::toolkit::to_cbor_unchecked;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

/// The maximum number of dead letters in one response.
const PAGE_JOBS: usize = 100;
/// A response ends once its payloads have reached this size.
const PAGE_BYTES: usize = 256 << 10;

/// A query from a [`RemoteQueues`](crate::queue::RemoteQueues).
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Query {
    Stats,
    DeadJobs { queue: String, after: Option<JobId> },
    Usage { queue: String, lane: Option<Lane> },
}

/// What a worker needs to know to decide whether to send a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WorkerView {
    /// The time of the store at which the first job that may start is due.
    pub(crate) first_due: Option<u64>,
    pub(crate) holds_jobs: bool,
}

/// How many attempts in a queue have completed, and how many have failed or have lost their worker.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) completed: u64,
    pub(crate) failures: u64,
}

/// What a worker whose jobs fail needs to know to decide whether to leave them to others.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Competition {
    /// For how long the first job that may start has been due.
    pub(crate) overdue: Option<Duration>,
    /// Whether that job is the only one that is due, and an earlier attempt of it has failed.
    pub(crate) is_lone_retry: bool,
    pub(crate) do_others_run_jobs: bool,
    pub(crate) totals: Totals,
}

/// What has become of a job whose first attempt has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// Its second attempt has not ended.
    Open,
    /// It has completed, unless an operator has just deleted it.
    Gone,
    /// It has failed again or is dead. Or it has a key, so that it could also vanish by being replaced.
    Inconclusive,
}

impl Queues {
    pub(crate) fn fate(&self, queue: &str, id: JobId) -> Fate {
        let Some(job) = self.queues.get(queue).and_then(|queue| queue.jobs.get(id)) else {
            return Fate::Gone;
        };
        let is_open = job.failures <= 1 && job.key.is_empty() && !matches!(job.state, State::Dead { .. });
        if is_open { Fate::Open } else { Fate::Inconclusive }
    }

    pub(crate) fn competition(
        &self,
        queue: &str,
        worker: u64,
        limits: RunLimits,
        time: Duration,
    ) -> Competition {
        let Some(queue) = self.queues.get(queue) else { return Competition::default() };
        let now = queue.now(millis(time));
        let first = queue.jobs.first_startable(limits);
        let is_retry = first
            .and_then(|(_, id)| queue.jobs.get(id))
            .is_some_and(|job| job.failures > 0 || job.rejections > 0);
        Competition {
            overdue: first.and_then(|(due, _)| now.checked_sub(due)).map(Duration::from_millis),
            is_lone_retry: is_retry && queue.jobs.count_waiting(now).0 == 1,
            do_others_run_jobs: queue.holders.keys().any(|holder| *holder != worker),
            totals: Totals { completed: queue.completed, failures: queue.failures },
        }
    }

    pub(crate) fn worker_view(&self, queue: &str, worker: u64, limits: RunLimits) -> WorkerView {
        let Some(queue) = self.queues.get(queue) else { return WorkerView::default() };
        WorkerView {
            first_due: queue.jobs.first_startable(limits).map(|(due, _)| due.saturating_sub(queue.offset)),
            holds_jobs: queue.holders.contains_key(&worker),
        }
    }

    pub(crate) fn usage(&self, name: &str) -> Usage {
        self.queues.usage(name)
    }

    pub(crate) fn usage_with_lane(&self, name: &str, lane: Option<Lane>) -> Usage {
        let waiting_in_lane =
            self.queues.get(name).zip(lane).map(|(queue, lane)| queue.jobs.count_waiting_in(lane));
        Usage { waiting_in_lane, ..self.usage(name) }
    }

    pub(crate) fn content_of(&self, queue: &str, id: JobId) -> Option<Bytes> {
        Some(content(&self.queues.get(queue)?.jobs.get(id)?.payload))
    }

    /// For a job that is about to be postponed by `delay`, returns for how long it has been postponed
    /// already, and the backlog that it is part of.
    pub(crate) fn postponements(
        &self,
        queue: &str,
        id: JobId,
        delay: u64,
        time: Duration,
    ) -> (u64, Option<BacklogEstimate>) {
        let Some(queue) = self.queues.get(queue) else { return (0, None) };
        let now = queue.now(millis(time));
        (queue.jobs.postponed.waited(id, now), queue.jobs.postponed.backlog(id, delay, now))
    }

    /// Returns the time of the store at which the oldest dead letter of a queue died.
    pub(crate) fn first_death(&self, queue: &str) -> Option<u64> {
        Some(self.queues.get(queue)?.jobs.oldest_dead()?.0)
    }

    pub(crate) fn stats(&self, time: Duration) -> Vec<QueueStats> {
        self.queues.iter().map(|(name, queue)| queue.stats(name, millis(time).max(self.time))).collect()
    }

    pub(crate) fn stats_of(&self, name: &str, time: Duration) -> QueueStats {
        self.queues.get(name).unwrap_or(&QueueState::default()).stats(name, millis(time).max(self.time))
    }

    pub(crate) fn dead_jobs(&self, queue: &str, after: Option<JobId>) -> Vec<DeadJob> {
        let Some(queue) = self.queues.get(queue) else { return Vec::new() };
        let ids =
            queue.jobs.dead().range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let mut page = Vec::new();
        let mut bytes = 0;
        for job in ids.filter_map(|id| queue.dead_job(*id)).take(PAGE_JOBS) {
            bytes += job.payload.len();
            page.push(job);
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        page
    }

    pub(super) fn respond(&self, query: Query, time: Duration) -> Option<Vec<u8>> {
        match query {
            Query::Stats => to_cbor_unchecked(&self.stats(time)).ok(),
            Query::DeadJobs { queue, after } => to_cbor_unchecked(&self.dead_jobs(&queue, after)).ok(),
            Query::Usage { queue, lane } => to_cbor_unchecked(&self.usage_with_lane(&queue, lane)).ok(),
        }
    }
}

impl QueueState {
    fn stats(&self, name: &str, time: u64) -> QueueStats {
        let now = self.now(time);
        let (ready, delayed) = self.jobs.count_waiting(now);
        let dead = self.jobs.dead().len() as u64;
        let mut running_on = BTreeMap::<NodeId, u64>::new();
        for (worker, holder) in &self.holders {
            if let Some(node) = NodeId::new(holder.node) {
                *running_on.entry(node).or_default() += self.jobs.held_by(*worker).count() as u64;
            }
        }
        QueueStats {
            name: name.into(),
            ready,
            delayed,
            running: self.jobs.count_running(),
            dead,
            dead_removed: self.dead_removed,
            age: Duration::from_millis(
                self.jobs.first_waiting().map_or(0, |(due, _)| now.saturating_sub(due)),
            ),
            running_age: Duration::from_millis(
                self.jobs.oldest_claim().map_or(0, |since| now.saturating_sub(since)),
            ),
            completed: self.completed,
            failures: self.failures,
            bytes: self.jobs.bytes(),
            running_on: running_on.into_iter().collect(),
        }
    }

    fn dead_job(&self, id: JobId) -> Option<DeadJob> {
        let job = self.jobs.get(id)?;
        let State::Dead { since } = job.state else { return None };
        Some(DeadJob {
            id,
            pushed: Duration::from_millis(job.pushed),
            died: Duration::from_millis(since),
            attempts: job.failures.saturating_add(job.losses).saturating_add(job.rejections),
            error: job.error.clone(),
            payload: content(&job.payload),
        })
    }
}
