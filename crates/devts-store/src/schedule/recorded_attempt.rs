//! Records the start and the outcome of a scheduled job's attempt in the ledger.

use super::clock::Clock;
use super::watch::Watched;
use crate::error::StoreError;
use crate::lease::renew::HeldLease;
use crate::lease_state::job_groups::JobGroup;
use crate::lease_state::jobs::ScheduledJob;
use crate::lease_state::ledger::{Ledger, log_attempt};
use crate::lease_state::ownership::LeaseGuard;
use crate::lease_state::runs::{CurrentRun, RunOutcome, secs};
use crate::support::attempt::watch::Expected;
use crate::support::attempt::{self, AttemptResult, first};
use crate::support::logging::LOG_TARGET;
use devts::operations::StopGuard;
use devts::traces::SpanKind;
use futures_channel::oneshot;
use futures_util::FutureExt;
use std::sync::Arc;

static RUN: SpanKind<3> = SpanKind::new(LOG_TARGET, "run", ["lease", "due", "attempt"]);

/// What an attempt holds until its outcome is recorded.
struct Permit {
    _delays_stop: StopGuard,
    _keeps_lease: LeaseGuard,
    _counts_as_running: Option<Arc<()>>,
}

/// Why the job of an attempt was not called.
enum NotStarted {
    /// The due time had already been committed as a number of `once`.
    NumberTaken,
    Store(StoreError),
}

/// How an attempt ended.
struct Ending {
    outcome: RunOutcome,
    cause: String,
    /// Whether the job has ruled out a retry.
    is_final: bool,
}

impl Ending {
    fn new(outcome: RunOutcome, cause: impl Into<String>) -> Ending {
        Ending { outcome, cause: cause.into(), is_final: false }
    }
}

/// An attempt that is committed to the ledger. Dropping it records an interruption.
pub(super) struct RecordedAttempt {
    lease: HeldLease,
    clock: Clock,
    run: CurrentRun,
    /// The description of the job's schedule.
    schedule: String,
    /// Whether this is the first attempt of any schedule for its due time.
    needs_new_number: bool,
    /// `None` once the attempt has ended.
    open: Option<(Ledger, Permit)>,
}

impl RecordedAttempt {
    /// Commits the start of an attempt, so that other nodes notice if it never ends.
    ///
    /// Fails with `Stopped` if the node is draining.
    pub(super) async fn start(
        lease: &HeldLease,
        group: &JobGroup,
        job: &ScheduledJob,
        mut ledger: Ledger,
        run: CurrentRun,
        clock: Clock,
    ) -> Result<RecordedAttempt, StoreError> {
        let guard = job.options.limits.delay_stop(lease.node());
        let permit = Permit {
            _delays_stop: guard.ok_or(StoreError::Stopped)?,
            _keeps_lease: lease.retain()?,
            _counts_as_running: group.attempts.upgrade(),
        };
        // After a later time has run early, a successor would take that run for an unrecorded one if
        // `settled` went back.
        if !lease.has_passed(secs(run.due)) {
            ledger.settled = secs(run.due);
        }
        ledger.runs.current = Some(run.clone());
        ledger.save(lease.client()).await?;
        Ok(RecordedAttempt {
            lease: lease.clone(),
            clock,
            schedule: job.cron.description.clone(),
            needs_new_number: run.attempt == 1 && !ledger.lineup.has_predecessor(secs(run.due)),
            run,
            open: Some((ledger, permit)),
        })
    }

    /// Runs the job, and returns its outcome with the ledger in which that outcome is committed.
    pub(super) async fn run(
        mut self,
        job: &ScheduledJob,
        expected: Expected,
    ) -> Result<(RunOutcome, Ledger), StoreError> {
        let Ending { outcome, cause, is_final } = self.run_job(job, expected).await?;
        if is_final && let Some((ledger, _)) = &mut self.open {
            self.run.retries = 0;
            ledger.runs.current = Some(self.run.clone());
        }
        let ledger = self.end(outcome, &cause).await.map_err(|_| StoreError::Stopped)??;
        Ok((outcome, ledger))
    }

    /// Runs the job within its time limits, unless its task is cancelled.
    async fn run_job(&self, job: &ScheduledJob, expected: Expected) -> Result<Ending, StoreError> {
        let node = self.lease.node();
        let due = job.cron.due(secs(self.run.due)).expect("the time was derived from a valid date");
        let watched = Watched::start(self.lease.client(), due.clone(), expected);
        let work = async {
            // The number of `once` is the high-water mark that keeps a due time from starting twice, even if
            // a clock is set back. Below the mark, the ledger has shown that the time is unused.
            if !self.lease.has_passed(due.secs()) {
                let is_first = self.lease.once(due.secs()).await.map_err(NotStarted::Store)?;
                if !is_first && self.needs_new_number {
                    return Err(NotStarted::NumberTaken);
                }
            } else if !self.lease.is_unexpired() {
                return Err(NotStarted::Store(StoreError::LeaseLost));
            }
            let span = RUN.root([&self.lease.client().name(), &due, &self.run.attempt]);
            Ok(span.instrument(watched.measure(job.start(self.lease.ownership(), due))).await)
        };
        let limits = job.options.limits;
        let outcome = attempt::run(node, limits, node.draining(), work).map(|result| match result {
            Ok(AttemptResult::Completed) => Ok(Ending::new(RunOutcome::Completed, "")),
            Ok(AttemptResult::Failed(cause)) => Ok(Ending::new(RunOutcome::Failed, cause)),
            Ok(AttemptResult::FailedPermanently(cause)) => {
                Ok(Ending { outcome: RunOutcome::Failed, cause, is_final: true })
            }
            Ok(AttemptResult::Postponed(_, cause)) => {
                let cause = format!("a scheduled run cannot be postponed, unlike a job in a queue: {cause}");
                Ok(Ending::new(RunOutcome::Failed, cause))
            }
            Ok(AttemptResult::GraceExpired) => {
                let cause = format!("its node stopped, and the grace period of {:?} expired", limits.grace);
                Ok(Ending::new(RunOutcome::Interrupted, cause))
            }
            Err(NotStarted::NumberTaken) => {
                Ok(Ending::new(RunOutcome::Skipped, "another caller of `Lease::once` took its number"))
            }
            Err(NotStarted::Store(error)) => Err(error),
        });
        let cancelled =
            job.cancelled().map(|()| Ending::new(RunOutcome::Interrupted, "its task was cancelled"));
        first(outcome, cancelled.map(Ok)).await
    }

    /// Logs the outcome and commits it.
    ///
    /// The commit has a task of its own, because the caller is dropped at its next `.await` if the job has
    /// given up the lease or the lease has expired. The outcome is still the true one in both cases, and the
    /// compare-and-swap rejects it if a successor has already recorded an interruption.
    fn end(&mut self, outcome: RunOutcome, cause: &str) -> oneshot::Receiver<Result<Ledger, StoreError>> {
        let (sender, receiver) = oneshot::channel();
        let Some((mut ledger, permit)) = self.open.take() else { return receiver };
        let client = self.lease.client().clone();
        let due = self.run.due;
        log_attempt(self.lease.node(), client.name(), &ledger, &self.run, outcome, cause);
        ledger.runs.end_attempt(outcome, cause);
        ledger.lineup.record_end(&self.schedule, self.clock.estimate().as_secs());
        self.lease.node().spawn(async move {
            let saved = ledger.save(&client).await;
            if let Err(error) = &saved
                && outcome != RunOutcome::Interrupted
            {
                let name = client.name();
                let text = format!(
                    "cannot record the run of {name:?} due at {due} as {outcome}, so it may count as \
                     interrupted: {error}"
                );
                client.warn("record", text);
            }
            drop(permit);
            _ = sender.send(saved.map(|()| ledger));
        });
        receiver
    }
}

impl Drop for RecordedAttempt {
    fn drop(&mut self) {
        drop(self.end(RunOutcome::Interrupted, self.lease.drop_reason()));
    }
}
