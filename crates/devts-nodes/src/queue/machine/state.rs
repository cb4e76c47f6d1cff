//! The state of one queue, and the transitions of its jobs between waiting, running and dead.

use super::command::{Claimed, Exchange, Expiry, Held, Outcome, Report};
use super::jobs::{Job, Jobs, State};
use crate::queue::report::{JobId, Selection};
use crate::store::At;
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
}

/// A worker that holds jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holder {
    pub(crate) node: u64,
    /// The log index of its last command. Other workers watch it change, so no wall clock is involved.
    pub(crate) renewed: u64,
}

impl QueueState {
    pub(super) fn exchange(&mut self, exchange: Exchange, at: &At) -> Held {
        let Exchange { worker, node, reports, limit } = exchange;
        let now = millis(at.time());
        for report in reports {
            self.record(worker, report, now);
        }
        for _ in self.jobs.held_by(worker).count() as u64..limit {
            let Some((_, id)) = self.jobs.first_waiting().filter(|(due, _)| *due <= now) else { break };
            self.jobs.update(id, |job| job.state = State::Running { worker, claim: at.index() });
        }
        self.holders.insert(worker, Holder { node, renewed: at.index() });
        // A late report can also have completed the last job of another worker.
        self.holders.retain(|worker, _| self.jobs.held_by(*worker).next().is_some());
        Held {
            jobs: self.jobs.held_by(worker).filter_map(|id| self.claimed(id)).collect(),
            upcoming: self
                .jobs
                .first_waiting()
                .filter(|(due, _)| *due > now)
                .map(|(due, _)| (due, due - now)),
        }
    }

    fn claimed(&self, id: JobId) -> Option<Claimed> {
        let job = self.jobs.get(id)?;
        let State::Running { claim, .. } = job.state else { return None };
        let payload = job.payload.clone();
        Some(Claimed { id, claim, payload, failures: job.failures, rejections: job.rejections })
    }

    /// Applies the outcome of an attempt.
    ///
    /// A completion counts even if the claim has expired, because the work is done. Any other outcome needs
    /// the current claim. Otherwise a repeated or late report would take the job from its next attempt.
    fn record(&mut self, worker: u64, Report { job: id, claim, outcome }: Report, now: u64) {
        let is_current = self.jobs.get(id).is_some_and(|job| job.state == State::Running { worker, claim });
        match outcome {
            Outcome::Completed => self.completed += u64::from(self.jobs.remove(id).is_some()),
            _ if !is_current => {}
            // The time of the push puts the job ahead of those that have not started yet.
            Outcome::Released => self.jobs.update(id, |job| job.state = State::Waiting { due: job.pushed }),
            Outcome::Failed { error, retry } => self.fail(id, |job| {
                job.failures = job.failures.saturating_add(1);
                reschedule(job, error, retry, now);
            }),
            Outcome::Undecodable { error, retry } => self.fail(id, |job| {
                job.rejections = job.rejections.saturating_add(1);
                reschedule(job, error, retry, now);
            }),
        }
    }

    fn fail(&mut self, id: JobId, change: impl FnOnce(&mut Job)) {
        self.failures += 1;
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
        let now = millis(at.time());
        let lost: Vec<JobId> = self.jobs.held_by(worker).collect();
        for id in &lost {
            self.fail(*id, |job| {
                job.losses = job.losses.saturating_add(1);
                job.error = "its worker crashed, hung or was cut off while running it".into();
                job.state = match job.losses {
                    losses if losses >= max_losses => State::Dead { since: now },
                    1 => State::Waiting { due: job.pushed },
                    losses => {
                        let longest = backoff.saturating_mul(2_u64.saturating_pow(losses - 2));
                        State::Waiting { due: now.saturating_add(at.random() % longest.max(1)) }
                    }
                };
            });
        }
        lost.len() as u64
    }

    /// Makes dead letters due now, with all their attempts. Returns their number.
    pub(super) fn retry_dead(&mut self, selection: Selection, now: u64) -> u64 {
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

    fn select_dead(&self, selection: Selection) -> Vec<JobId> {
        match selection {
            Selection::One(id) => self.jobs.dead().get(&id).copied().into_iter().collect(),
            Selection::All => self.jobs.dead().iter().copied().collect(),
        }
    }
}

fn reschedule(job: &mut Job, error: String, retry: Option<u64>, now: u64) {
    job.error = error;
    job.state = match retry {
        Some(delay) => State::Waiting { due: now.saturating_add(delay) },
        None => State::Dead { since: now },
    };
}
