//! The state of one queue, and the transitions of its jobs between waiting, running and dead.

use super::command::{
    ClaimedJob, Clock, Exchange, Expiry, Outcome, Report, Retention, RunLimits, WorkerClaims,
};
use super::job::{Job, State, is_default};
use super::jobs::Jobs;
use super::round::Round;
use crate::queue::capacity::{Activity, Capacity};
use crate::queue::report::{JobId, Selection};
use devts_store::At;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Converts a time to the unit of the state.
pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct QueueState {
    pub(super) jobs: Jobs,
    /// Exactly the workers that hold a job. An idle worker has nothing to renew, so it writes nothing.
    pub(super) holders: BTreeMap<u64, Holder>,
    pub(super) completed: u64,
    pub(super) failures: u64,
    /// How far the time of this queue is ahead of the store's. Only an `Advance` raises it.
    pub(super) offset: u64,
    /// The dead letters that the retention has removed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) dead_removed: u64,
    /// The capacity for callers that have no setting. A push into the empty queue resets it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) raised: Option<Capacity>,
}

/// A worker that holds jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holder {
    pub(crate) node: u64,
    /// The log index of its last command. Other workers watch it change, so no wall clock is involved.
    pub(crate) renewed: u64,
    /// Whether its node has received a stop signal, so that a kill says nothing about its jobs.
    pub(crate) is_stopping: bool,
}

impl QueueState {
    /// Returns the time of this queue at this time of the store.
    pub(super) fn now(&self, time: u64) -> u64 {
        time.saturating_add(self.offset)
    }

    pub(super) fn activity(&self) -> Activity {
        if self.jobs.has_retries() {
            Activity::Retrying
        } else if self.completed + self.failures > 0 {
            Activity::Idle
        } else {
            Activity::Unused
        }
    }

    /// Moves the time of this queue forward, unless it has moved since `from`. Returns 1 on success.
    ///
    /// The condition keeps an interval from counting twice, whether the store or another worker counted it.
    pub(super) fn advance(&mut self, from: Clock, by: u64, time: u64) -> u64 {
        let is_unchanged = from == Clock { time, offset: self.offset };
        if is_unchanged {
            self.offset = self.offset.saturating_add(by);
        }
        u64::from(is_unchanged)
    }

    pub(super) fn exchange(&mut self, exchange: Exchange, limits: RunLimits, at: &At) -> WorkerClaims {
        let Exchange { worker, node, reports, limit, is_stopping } = exchange;
        let time = millis(at.time());
        let now = self.now(time);
        // A late report can complete the last job of another worker.
        let mut affected: Vec<u64> = reports.iter().filter_map(|report| self.holder_of(report.job)).collect();
        affected.push(worker);
        for report in reports {
            if self.must_outlast(worker, &report, limits) {
                self.jobs.update(report.job, |job| job.is_replaced = true);
            } else {
                self.record(worker, report, time);
            }
        }
        for _ in self.jobs.held_by(worker).count() as u64..limit {
            let Some((due, id)) = self.jobs.first_startable(limits).filter(|(due, _)| *due <= now) else {
                break;
            };
            let running = State::Running { worker, claim: at.index(), due, since: now };
            self.jobs.update(id, |job| job.state = running);
        }
        self.holders.insert(worker, Holder { node, renewed: at.index(), is_stopping });
        for idle in affected.iter().filter(|worker| self.jobs.held_by(**worker).next().is_none()) {
            self.holders.remove(idle);
        }
        WorkerClaims {
            jobs: self.jobs.held_by(worker).filter_map(|id| self.claimed(id)).collect(),
            upcoming: self
                .jobs
                .first_startable(limits)
                .filter(|(due, _)| *due > now)
                .map(|(due, _)| (due - self.offset, due - now)),
        }
    }

    fn holder_of(&self, id: JobId) -> Option<u64> {
        let State::Running { worker, .. } = self.jobs.get(id)?.state else { return None };
        Some(worker)
    }

    fn claimed(&self, id: JobId) -> Option<ClaimedJob> {
        let job = self.jobs.get(id)?;
        let State::Running { claim, due, .. } = job.state else { return None };
        let payload = job.payload.clone();
        Some(ClaimedJob {
            id,
            claim,
            payload,
            pushed: job.pushed,
            failures: job.failures,
            rejections: job.rejections,
            round: Round::of(&job, due),
        })
    }

    /// Returns whether a late completion must leave its job to the end of another worker's attempt. Removing
    /// the job would let the next one start beside that attempt, against a limit or a key.
    fn must_outlast(&self, worker: u64, report: &Report, limits: RunLimits) -> bool {
        self.jobs.get(report.job).is_some_and(|job| {
            report.outcome == Outcome::Completed
                && matches!(job.state, State::Running { worker: holder, .. } if holder != worker)
                && (job.is_exclusive || limits != RunLimits::default())
        })
    }

    /// Applies the outcome of an attempt.
    ///
    /// A completion counts even if the claim has expired, because the work is done. Any other outcome needs
    /// the current claim. Otherwise a repeated or late report would take the job from its next attempt.
    fn record(&mut self, worker: u64, Report { job: id, claim, outcome }: Report, time: u64) {
        let now = self.now(time);
        let is_current = match self.jobs.get(id).map(|job| job.state) {
            Some(State::Running { worker: holder, claim: held, .. }) => holder == worker && held == claim,
            _ => false,
        };
        let next = |retry: Option<u64>| match retry {
            Some(delay) => State::Waiting { due: now.saturating_add(delay) },
            None => State::Dead { since: time },
        };
        match outcome {
            Outcome::Completed => {
                self.jobs.postponed.count_completion(id, now);
                self.completed += u64::from(self.jobs.remove(id).is_some());
            }
            _ if !is_current => {}
            Outcome::Released => self.jobs.update(id, Job::put_back),
            Outcome::Postponed { delay } => self.jobs.postpone(id, delay, now),
            Outcome::Failed { error, retry } => self.fail(id, |job| {
                job.failures = job.failures.saturating_add(1);
                job.error = error;
                job.state = next(retry);
            }),
            Outcome::Undecodable { error, retry } => self.fail(id, |job| {
                job.rejections = job.rejections.saturating_add(1);
                job.error = error;
                job.state = next(retry);
            }),
        }
    }

    fn fail(&mut self, id: JobId, change: impl FnOnce(&mut Job)) {
        self.failures += 1;
        self.jobs.postponed.forget(id);
        self.jobs.update(id, change);
    }

    /// Returns the jobs of a silent worker to the queue, and returns their number.
    ///
    /// A job that crashes its process takes the worker's other jobs with it. From the second loss on, random
    /// delays separate them, so that the others are unlikely to share its next crash.
    pub(super) fn expire(&mut self, expiry: Expiry, at: &mut At) -> u64 {
        let Expiry { worker, renewed, max_losses, backoff } = expiry;
        if self.holders.get(&worker).is_none_or(|holder| holder.renewed != renewed) {
            return 0;
        }
        self.holders.remove(&worker);
        let time = millis(at.time());
        let now = self.now(time);
        let lost: Vec<JobId> = self.jobs.held_by(worker).collect();
        for id in &lost {
            self.fail(*id, |job| {
                job.losses = job.losses.saturating_add(1);
                job.error = "its worker crashed, hung or was cut off while running it".into();
                match job.losses {
                    losses if losses >= max_losses => job.state = State::Dead { since: time },
                    1 => job.put_back(),
                    losses => {
                        let longest = backoff.saturating_mul(2_u64.saturating_pow(losses - 2));
                        job.state = State::Waiting { due: now.saturating_add(at.random() % longest.max(1)) };
                    }
                }
            });
        }
        lost.len() as u64
    }

    /// Makes dead letters due now, with all their attempts. Returns their number.
    pub(super) fn retry_dead(&mut self, selection: Selection, time: u64) -> u64 {
        let now = self.now(time);
        let selected = self.select_dead(selection);
        for id in &selected {
            self.jobs.update(*id, |job| {
                job.state = State::Waiting { due: now };
                job.failures = 0;
                job.losses = 0;
                job.rejections = 0;
            });
        }
        selected.len() as u64
    }

    pub(super) fn delete_dead(&mut self, selection: Selection) -> u64 {
        self.select_dead(selection).into_iter().filter_map(|id| self.jobs.remove(id)).count() as u64
    }

    /// Removes the oldest dead letters until the rest is within the retention. Returns their number.
    pub(super) fn remove_dead(&mut self, Retention { jobs, bytes, age }: Retention, time: u64) -> u64 {
        let mut removed = 0;
        while let Some((since, id)) = self.jobs.oldest_dead()
            && (self.jobs.dead().len() as u64 > jobs
                || self.jobs.dead_bytes() > bytes
                || time.saturating_sub(since) >= age)
        {
            self.jobs.remove(id);
            removed += 1;
        }
        self.dead_removed += removed;
        removed
    }

    /// Makes waiting jobs due now at the latest. Returns their number.
    pub(super) fn retry_waiting(&mut self, selection: Selection, time: u64) -> u64 {
        let now = self.now(time);
        let selected = self.select_waiting(selection);
        for id in &selected {
            self.jobs.update(*id, |job| {
                if let State::Waiting { due } = &mut job.state {
                    *due = now.min(*due);
                }
            });
        }
        selected.len() as u64
    }

    pub(super) fn delete_waiting(&mut self, selection: Selection) -> u64 {
        self.select_waiting(selection).into_iter().filter_map(|id| self.jobs.remove(id)).count() as u64
    }

    fn select_waiting(&self, selection: Selection) -> Vec<JobId> {
        match selection {
            Selection::One(id) => match self.jobs.get(id).map(|job| job.state) {
                Some(State::Waiting { .. }) => vec![id],
                _ => Vec::new(),
            },
            Selection::All => self.jobs.waiting().collect(),
        }
    }

    fn select_dead(&self, selection: Selection) -> Vec<JobId> {
        match selection {
            Selection::One(id) => self.jobs.dead().get(&id).copied().into_iter().collect(),
            Selection::All => self.jobs.dead().iter().copied().collect(),
        }
    }
}
