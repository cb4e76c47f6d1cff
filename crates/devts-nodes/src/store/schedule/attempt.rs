//! One attempt to run a scheduled job, from its start until its outcome is recorded.

use crate::panic::panic_message;
use crate::store::error::StoreError;
use crate::store::lease::renew::HeldLease;
use crate::store::lease_state::jobs::{Group, Job};
use crate::store::lease_state::ledger::{Ledger, log_attempt};
use crate::store::lease_state::ownership::Running;
use crate::store::lease_state::runs::{CurrentRun, RunOutcome, secs};
use devts::StopGuard;
use futures_channel::oneshot;
use futures_util::FutureExt;
use futures_util::future::select;
use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// How long a stopping node waits, beyond the grace period, for an outcome to be committed.
const RECORDING: Duration = Duration::from_secs(2);

/// What an attempt holds until its outcome is recorded.
struct Permit {
    _delays_stop: StopGuard,
    _keeps_lease: Running,
    _counts_as_running: Option<Arc<()>>,
}

/// An attempt that is committed to the ledger. Dropping it records an interruption.
pub(crate) struct Attempt {
    lease: HeldLease,
    run: CurrentRun,
    /// `None` once the attempt has ended.
    open: Option<(Ledger, Permit)>,
}

impl Attempt {
    /// Commits the start of an attempt, so that other nodes notice if it never ends.
    ///
    /// Fails with `Stopped` if the node is draining.
    pub(crate) async fn start(
        lease: &HeldLease,
        group: &Group,
        job: &Job,
        mut ledger: Ledger,
        run: CurrentRun,
    ) -> Result<Attempt, StoreError> {
        let guard = lease.node().start_work(job.options.grace + RECORDING);
        let permit = Permit {
            _delays_stop: guard.ok_or(StoreError::Stopped)?,
            _keeps_lease: lease.retain()?,
            _counts_as_running: group.attempts.upgrade(),
        };
        ledger.settled = secs(run.due);
        ledger.runs.current = Some(run.clone());
        ledger.save(lease.client()).await?;
        Ok(Attempt { lease: lease.clone(), run, open: Some((ledger, permit)) })
    }

    /// Runs the job, and returns its outcome with the ledger in which that outcome is committed.
    pub(crate) async fn run(mut self, job: &Job) -> Result<(RunOutcome, Ledger), StoreError> {
        let (outcome, cause) = self.race(job).await?;
        let ledger = self.end(outcome, &cause).await.map_err(|_| StoreError::Stopped)??;
        Ok((outcome, ledger))
    }

    /// Runs the job against its timeout, the grace period of a stop, and the cancellation of its task.
    async fn race(&self, job: &Job) -> Result<(RunOutcome, String), StoreError> {
        let node = self.lease.node();
        let due = job.times.due(secs(self.run.due)).expect("the time was derived from a valid date");
        let work = async {
            // Nodes of the previous version ignore the ledger. `once` keeps them from repeating this due
            // time.
            if !self.lease.once(due.secs()).await? && self.run.attempt == 1 {
                return Ok((RunOutcome::Skipped, "another caller of `Lease::once` took its number".into()));
            }
            let work = AssertUnwindSafe(async { job.start(self.lease.ownership(), due).await });
            Ok(match work.catch_unwind().await {
                Ok(Ok(())) => (RunOutcome::Completed, String::new()),
                Ok(Err(error)) => {
                    let causes: Vec<String> = error.chain().map(ToString::to_string).collect();
                    (RunOutcome::Failed, causes.join(": "))
                }
                Err(panic) => (RunOutcome::Failed, format!("it panicked: {}", panic_message(&*panic))),
            })
        };
        let timeout = async {
            let Some(limit) = job.options.timeout else { return pending().await };
            node.sleep(limit).await;
            (RunOutcome::Failed, format!("it exceeded its timeout of {limit:?}"))
        };
        let grace = async {
            let grace = job.options.grace;
            node.draining().await;
            node.sleep(grace).await;
            (RunOutcome::Interrupted, format!("its node stopped, and the grace period of {grace:?} expired"))
        };
        let cancelled = job.cancelled().map(|()| (RunOutcome::Interrupted, "its task was cancelled".into()));
        first(work, first(timeout, first(grace, cancelled)).map(Ok)).await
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
        log_attempt(self.lease.node(), client.name(), &self.run, outcome, cause);
        ledger.runs.end_attempt(outcome, cause);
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

impl Drop for Attempt {
    fn drop(&mut self) {
        drop(self.end(RunOutcome::Interrupted, self.lease.why_dropped()));
    }
}

/// Returns the output of whichever future completes first. `preferred` wins a tie.
pub(crate) async fn first<T>(preferred: impl Future<Output = T>, other: impl Future<Output = T>) -> T {
    select(pin!(preferred), pin!(other)).await.factor_first().0
}
