//! Runs schedules on the node that holds the lease: takes over the ledger, then runs or skips each due time.

use super::clock::Clock;
use super::recorded_attempt::RecordedAttempt;
use super::skipped::{self, MISSED};
use super::watch;
use crate::error::StoreError;
use crate::format::unrecorded_run::UnrecordedRun;
use crate::lease::renew::HeldLease;
use crate::lease_state::grant::Plan;
use crate::lease_state::job_groups::JobGroup;
use crate::lease_state::jobs::ScheduledJob;
use crate::lease_state::ledger::{ABANDONED, Ledger, log_attempt};
use crate::lease_state::runs::{CurrentRun, RunOutcome, RunRecord, secs, stamp};
use crate::support::attempt::watch::History;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The longest sleep before the clock is read again, since it can be set at any time.
const POLL: Duration = Duration::from_secs(1);
/// How long a new holder waits for the program to spawn the remaining schedules of the lease.
const SPAWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Clocks that differ by more than this many seconds are wrong rather than skewed.
const SKEW: u64 = 60;
/// The retry delay doubles at most this often.
const DOUBLINGS: u32 = 6;

/// A job, its due time, and the number of the attempt.
type NextAttempt = (Arc<ScheduledJob>, u64, u32);

/// Runs the group's jobs until the node stops, or until an attempt does not complete.
pub(crate) async fn run(lease: HeldLease, group: Arc<JobGroup>) -> devts::Result {
    let clock = Clock::new(lease.client());
    let mut scheduler = Scheduler { lease, group, clock, ledger: Ledger::default(), cursor: 0 };
    match scheduler.run().await {
        // Another node may be healthier. Giving up also invalidates the lease for any task or blocking
        // closure that the attempt has left behind, and no other run starts before such a closure has
        // returned.
        Ok(()) | Err(StoreError::LeaseLost) => scheduler.lease.give_up(),
        Err(StoreError::Stopped) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// The state of the schedule loop. All times are in seconds since the Unix epoch.
struct Scheduler {
    lease: HeldLease,
    group: Arc<JobGroup>,
    clock: Clock,
    ledger: Ledger,
    /// The times up to this one have been considered. It follows the clock when that is set back.
    cursor: u64,
}

impl Scheduler {
    /// Returns `Ok` after an attempt that did not complete. Only an attempt delays a stop of the node.
    async fn run(&mut self) -> Result<(), StoreError> {
        let client = self.lease.client().clone();
        client.unless_draining(self.take_over()).await.ok_or(StoreError::Stopped)??;
        let mut histories = BTreeMap::<String, History>::new();
        loop {
            let (job, due, attempt) =
                client.unless_draining(self.next_attempt()).await.ok_or(StoreError::Stopped)??;
            histories.retain(|schedule, _| self.ledger.schedules.contains(schedule));
            let history = histories.entry(job.cron.description.clone()).or_default();
            let run = CurrentRun {
                due: stamp(due),
                attempt,
                retries: job.options.retries,
                node: Some(self.lease.node().id()),
                awaits_retry: None,
            };
            let ledger = self.ledger.clone();
            let clock = self.clock.clone();
            let attempt = RecordedAttempt::start(&self.lease, &self.group, &job, ledger, run, clock).await?;
            let started = self.lease.node().now();
            let (outcome, ledger) = attempt.run(&job, watch::expected(&job, due, history)).await?;
            if outcome != RunOutcome::Completed {
                return Ok(());
            }
            history.record(self.lease.node().now().saturating_sub(started));
            self.ledger = ledger;
        }
    }

    async fn now(&mut self) -> Result<u64, StoreError> {
        Ok(self.clock.read().await?.as_secs())
    }

    async fn save(&mut self) -> Result<(), StoreError> {
        self.ledger.save(self.lease.client()).await
    }

    /// Ends the current attempt on behalf of a previous holder.
    async fn end_attempt(&mut self, outcome: RunOutcome, cause: &str) -> Result<(), StoreError> {
        let Some(run) = self.ledger.runs.current.clone() else { return Ok(()) };
        self.ledger.runs.end_attempt(outcome, cause);
        self.save().await?;
        log_attempt(self.lease.node(), self.lease.client().name(), &self.ledger, &run, outcome, cause);
        Ok(())
    }

    /// Makes the outcome of a run final although it has retries left.
    async fn abandon_retries(&mut self) -> Result<(), StoreError> {
        let Some(run) = &mut self.ledger.runs.current else { return Ok(()) };
        let Some((outcome, cause)) = run.awaits_retry.take() else { return Ok(()) };
        run.retries = 0;
        self.end_attempt(outcome, &cause).await
    }

    /// Loads the ledger once this node has as many schedules as the previous holder had.
    ///
    /// A starting program can win the lease with its first schedule. All schedules share the cursor, so going
    /// ahead would pass the times that the later ones have missed.
    async fn load_when_spawned(&self) -> Result<Ledger, StoreError> {
        let node = self.lease.node();
        let deadline = node.now() + SPAWN_TIMEOUT;
        loop {
            let ledger = Ledger::load(self.lease.client()).await?;
            let spawned = descriptions(&self.group.jobs());
            if spawned.len() >= ledger.schedules.len() {
                return Ok(ledger);
            }
            if node.now() >= deadline {
                let text = format!(
                    "the lease {:?} had the schedules {:?}, but this node has only spawned {spawned:?}. A \
                     schedule that is spawned later does not run the times that it has missed",
                    self.lease.client().name(),
                    ledger.schedules
                );
                self.lease.client().warn("fewer schedules", text);
                return Ok(ledger);
            }
            node.sleep(POLL).await;
        }
    }

    /// Fences out the previous holder, and records the outcome of any run that it left unfinished.
    async fn take_over(&mut self) -> Result<(), StoreError> {
        let plan = self.lease.plan();
        let acquired = self.lease.node().now();
        let now = self.clock.read().await?;
        self.cursor = now.saturating_sub(self.lease.node().now() - acquired).as_secs();
        self.ledger = self.load_when_spawned().await?;
        self.ledger.fence = self.lease.fence();
        self.ledger.schedules = descriptions(&self.group.jobs());
        match self.ledger.runs.running().map(|run| secs(run.due)) {
            // Stored data can have a run that a release without a ledger completed after the holder crashed.
            Some(due) if due == plan.last => self.end_attempt(RunOutcome::Completed, "").await?,
            Some(due) => {
                self.end_attempt(RunOutcome::Interrupted, ABANDONED).await?;
                if !self.lease.has_passed(due) {
                    self.lease.once(due).await?;
                }
            }
            None => self.save().await?,
        }
        // A new schedule starts now. Otherwise we resume at the time that the previous holder was waiting
        // for, not at its last run: if the expression has changed, the times in between were never due.
        if plan.next > 0 {
            if let Some(run) = UnrecordedRun::find(self.lease.last_number(), plan, self.ledger.settled) {
                self.adopt(run).await?;
            }
            // If a wrong clock has settled times that are still to come, only the plan shows the progress.
            let settled = Some(self.ledger.settled).filter(|settled| *settled <= now.as_secs() + SKEW);
            self.cursor = settled.unwrap_or(0).max(plan.next - 1);
        }
        Ok(())
    }

    /// Adds a run to the ledger, if it belongs to one of the schedules.
    async fn adopt(&mut self, run: UnrecordedRun) -> Result<(), StoreError> {
        let UnrecordedRun { due, outcome, cause, may_retry } = run;
        let Some(job) = self.group.jobs().into_iter().find(|job| job.cron.contains(due)) else {
            return Ok(());
        };
        self.abandon_retries().await?;
        let retries = if may_retry { job.options.retries } else { 0 };
        self.ledger.settled = due;
        self.ledger.runs.current =
            Some(CurrentRun { due: stamp(due), attempt: 1, retries, node: None, awaits_retry: None });
        self.end_attempt(outcome, cause).await
    }

    async fn next_attempt(&mut self) -> Result<NextAttempt, StoreError> {
        if let Some(retry) = self.next_retry().await? {
            return Ok(retry);
        }
        match self.next_in_lineup().await? {
            Some(waiting) => Ok(waiting),
            None => self.next_due().await,
        }
    }

    /// If a run awaits a retry, waits for the backoff.
    async fn next_retry(&mut self) -> Result<Option<NextAttempt>, StoreError> {
        let Some(run) = &self.ledger.runs.current else { return Ok(None) };
        let due = secs(run.due);
        let attempts = run.attempt;
        let jobs = self.group.jobs();
        let lineup = &self.ledger.lineup;
        let unchanged = jobs.iter().find(|job| lineup.current(due) == Some(&job.cron.description));
        // A deployment may have changed the expression since the last attempt. A job that is not due at this
        // time, or that has its own place in the lineup, is a different job and must not take over the retry.
        let job = unchanged.or_else(|| {
            jobs.iter().find(|job| job.cron.contains(due) && !lineup.contains(due, &job.cron.description))
        });
        let Some(job) = job.filter(|job| attempts <= job.options.retries) else {
            self.abandon_retries().await?;
            return Ok(None);
        };
        self.publish(due);
        self.lease.node().sleep(job.options.retry_delay * (1 << (attempts - 1).min(DOUBLINGS))).await;
        Ok(Some((job.clone(), due, attempts.saturating_add(1))))
    }

    /// Returns the next schedule that was due in the same second as the last run, and has waited for it.
    async fn next_in_lineup(&mut self) -> Result<Option<NextAttempt>, StoreError> {
        let due = self.ledger.lineup.due;
        while let Some(schedule) = self.ledger.lineup.advance() {
            let now = self.now().await?;
            let cause = match self.group.jobs().into_iter().find(|job| job.cron.description == schedule) {
                Some(job) if job.is_too_late(self.ledger.lineup.idle_since(), now) => MISSED.into(),
                Some(job) => return Ok(Some((job, due, 1))),
                None => format!("the holder of the lease does not have the schedule {schedule:?}"),
            };
            self.record_skipped(RunRecord::skipped(due, due, 1, &cause)).await?;
        }
        Ok(None)
    }

    /// Waits for the next due time that is to run, and records those that are skipped before it.
    async fn next_due(&mut self) -> Result<NextAttempt, StoreError> {
        loop {
            let jobs = self.group.jobs();
            if self.ledger.schedules != descriptions(&jobs) {
                self.ledger.schedules = descriptions(&jobs);
                self.save().await?;
            }
            let now = self.now().await?;
            self.cursor = self.cursor.min(now);
            self.ledger.lineup.prune(&self.ledger.schedules, now);
            let next_run = |job: &ScheduledJob| {
                job.next_run(self.cursor, self.ledger.lineup.ended(&job.cron.description), now)
            };
            let runs: Vec<_> = jobs.iter().filter_map(|job| Some((next_run(job)?, job))).collect();
            // If there is no job, this task was cancelled or the schedule has no further due times.
            let (due, job) = *runs.iter().min_by_key(|(due, _)| *due).ok_or(StoreError::Stopped)?;
            self.skip_until(&jobs, now.min(due - 1)).await?;
            self.publish(due);
            if due > now {
                let left = Duration::from_secs(due).saturating_sub(self.clock.estimate());
                self.lease.node().sleep(left.min(POLL)).await;
                continue;
            }
            self.cursor = due;
            if self.is_unused(&jobs, due).await? {
                self.line_up(&runs, due);
                return Ok((job.clone(), due, 1));
            }
        }
    }

    /// Publishes the plan in the lease, for the next holder and for operators.
    fn publish(&self, next: u64) {
        let plan = self.lease.plan();
        // A successor takes an open run that is due at `last` for completed, so `last` must stay behind while
        // other schedules still run for that time.
        let last = self.ledger.runs.last_completed().filter(|last| *last != next).unwrap_or(plan.last);
        if plan != (Plan { next, last }) {
            self.lease.set_plan(Plan { next, last });
        }
    }

    /// Returns whether a due time may run. The same time comes up again after the clock has gone back.
    async fn is_unused(&mut self, jobs: &[Arc<ScheduledJob>], due: u64) -> Result<bool, StoreError> {
        if skipped::reclaim(self.lease.node(), &mut self.ledger, jobs, due).await {
            return Ok(true);
        }
        if self.lease.last_number().is_none_or(|last| last < due) {
            // A time that was settled recently already has its outcome. If `settled` is more than `SKEW`
            // ahead, a wrong clock has skipped this time, and running it is better than losing it.
            return Ok(!(due..=due + SKEW).contains(&self.ledger.settled));
        }
        self.lease.once(due).await?; // logs the advice to renumber if this persists
        if due > self.ledger.settled {
            let cause = "`Lease::once` has seen a greater number: see `devts leases --renumber`";
            self.record_skipped(RunRecord::skipped(due, due, 1, cause)).await?;
        }
        Ok(false)
    }

    /// Advances the cursor to `end`, and records all due times on the way as one skipped range.
    async fn skip_until(&mut self, jobs: &[Arc<ScheduledJob>], end: u64) -> Result<(), StoreError> {
        let start = self.cursor.max(self.ledger.settled);
        self.cursor = end;
        match skipped::range(self.lease.node(), jobs, start, end, MISSED).await {
            Some(record) => self.record_skipped(record).await,
            None => Ok(()),
        }
    }

    async fn record_skipped(&mut self, record: RunRecord) -> Result<(), StoreError> {
        let last_due = secs(record.last_due);
        // A successor would take a later time that has run early for an unrecorded run if `settled` went
        // back.
        self.ledger.settled =
            if self.lease.has_passed(last_due) { self.ledger.settled.max(last_due) } else { last_due };
        self.ledger.runs.add(record.clone());
        self.save().await?;
        self.log_skipped(record);
        Ok(())
    }

    fn log_skipped(&self, record: RunRecord) {
        let RunRecord { due, last_due, count, cause, .. } = record;
        let name = self.lease.client().name();
        let text = match count {
            1 => format!("the run of {name:?} due at {due} was skipped: {cause}"),
            _ => format!("{count} runs of {name:?} due from {due} to {last_due} were skipped: {cause}"),
        };
        // Rate-limited, because a job that is slower than its interval skips a time after each run.
        self.lease.client().warn("missed", text);
    }

    /// Lines up the jobs that run for `due`, and records the others with that due time as skipped. Both are
    /// saved with the first attempt. `runs` has the next run of each job.
    fn line_up(&mut self, runs: &[(u64, &Arc<ScheduledJob>)], due: u64) {
        let mut schedules = Vec::new();
        for (next, job) in runs.iter().filter(|(next, job)| *next == due || job.cron.contains(due)) {
            let schedule = &job.cron.description;
            if *next != due {
                let record = RunRecord::skipped(due, due, 1, MISSED);
                self.ledger.runs.add(record.clone());
                self.log_skipped(record);
            } else if !schedules.contains(schedule) {
                // A job that has just been cancelled can still be listed beside its replacement.
                schedules.push(schedule.clone());
            }
        }
        self.ledger.lineup.start(due, schedules);
    }
}

fn descriptions(jobs: &[Arc<ScheduledJob>]) -> Vec<String> {
    jobs.iter().map(|job| job.cron.description.clone()).collect()
}
