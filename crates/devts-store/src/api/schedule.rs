//! `Schedule`: configures a job that runs at the times of a cron expression.

use super::lease::Lease;
use crate::cron::schedule::{CronSchedule, Due, ScheduleError};
use crate::lease::LeaseClient;
use crate::lease::renew::HeldLease;
use crate::lease_state::jobs::{JobOptions, Missed};
use crate::machine::Machine;
use crate::schedule;
use crate::schedule::reservation::Reservation;
use crate::support::attempt::{MAX_DURATION, TimeLimits};
use devts::operations::Task;
use futures_util::future::BoxFuture;
use std::future::Future;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

/// A job that runs at the times of a cron expression. Created by
/// [`LeaseBuilder::schedule`](crate::LeaseBuilder::schedule).
///
/// ```
/// # use devts_store::{Store, StoreHandle};
/// # use std::time::Duration;
/// # async fn write_invoices(day: String) -> devts::Result { Ok(()) }
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let process = devts::Process::temporary()?;
/// # let store = StoreHandle::from(process.join(Store::on(process.disk("store")?)).await?);
/// store
///     .lease("invoices")
///     .schedule("0 3 * * *", "Europe/Berlin")?
///     .grace_period(Duration::from_secs(60))
///     .timeout(Duration::from_secs(600))
///     .retries(3)
///     .retry_delay(Duration::from_secs(30))
///     .spawn(async |_lease, due| write_invoices(format!("{due:.10}")).await);
/// # process.stop().await }) }
/// ```
///
/// # Several schedules on one lease
///
/// Put schedules on the same lease if their runs must not overlap. Schedules that are due in the same second
/// run one after the other in an unspecified order, however long each takes. A new holder continues with
/// those that have not started. If the holder crashes more than a minute into a run, the new holder cannot
/// rule out an outage, and records the waiting schedules with [`Missed::Skip`] as skipped.
///
/// Spawn the schedules of a lease together. A new holder that has fewer of them than the previous one waits
/// 5 s for the rest, and then logs a warning.
///
/// A schedule is identified by its expression and time zone. A second one that shares both is refused with
/// [`ScheduleError::Duplicate`], until the first has been dropped or its task cancelled.
///
/// # Wrong clocks
///
/// Schedules run by the median of the wall clocks of the store's instances. With three or more instances, one
/// wrong clock therefore changes no run, even if it is that of the holder. Its instance logs a warning.
///
/// Two clocks that disagree have no majority, so runs can be early or late by their difference. Both
/// instances log a warning if that exceeds 10 s. The earlier clock counts, unless it looks set back: it is
/// more than 10 s behind the time that the holder read last, which for a new holder is that of its own clock.
/// A clock that jumps therefore changes no run while the holder stays the same, but an instance that acquires
/// the lease with a wrong clock follows that clock.
///
/// If the only clock or most clocks jump ahead, that looks like an outage, and [`missed`](Schedule::missed)
/// chooses which due times run early. Those do not run a second time. The skipped ones run when they come,
/// once the clocks are corrected. If a warning then says that the lease skips numbers,
/// `devts leases ADDRESS --renumber NAME` lets every due time run again.
///
/// # Outcomes
///
/// For every lease name, the store keeps the count of each [outcome](crate::RunOutcome) and its four most
/// recent records, in 7 MiB for all leases. Use a small set of names, or remove unused ones with
/// [`forget`](crate::LeaseBuilder::forget) or `devts leases ADDRESS --forget NAME`.
///
/// `devts leases ADDRESS` and the live page show the outcomes. A run whose instance is down or has restarted
/// `awaits a takeover` there. In the log, repeated skips are summarized once an hour.
#[derive(Debug)]
#[must_use = "a schedule does nothing until `spawn`"]
pub struct Schedule<M: Machine = ()> {
    lease: LeaseClient,
    cron: CronSchedule,
    reservation: Arc<Reservation>,
    options: JobOptions,
    machine: PhantomData<fn() -> M>,
}

impl<M: Machine> Schedule<M> {
    pub(super) fn new(
        lease: LeaseClient,
        expression: &str,
        zone: &str,
    ) -> Result<Schedule<M>, ScheduleError> {
        let options = JobOptions {
            missed: Missed::default(),
            limits: TimeLimits::default(),
            retries: 0,
            retry_delay: Duration::from_secs(5),
        };
        let cron = CronSchedule::new(expression, zone, lease.store.node().wall().as_secs())?;
        let reservation = Reservation::new(&lease, &cron)?;
        Ok(Schedule { lease, cron, reservation, options, machine: PhantomData })
    }

    /// Sets the policy for due times that passed while the job could not run. Default: [`Missed::Newest`].
    pub fn missed(mut self, missed: Missed) -> Schedule<M> {
        self.options.missed = missed;
        self
    }

    /// Sets how long a run in progress may take after the stop signal. Default: 20 s.
    ///
    /// After that the run is dropped and recorded as [interrupted](crate::RunOutcome::Interrupted).
    /// The supervisor of the process must allow this much time before SIGKILL, plus the time that the node
    /// needs to stop.
    ///
    /// The grace period does not apply to a run that awaits `stop()` on its own node.
    pub fn grace_period(mut self, grace: Duration) -> Schedule<M> {
        self.options.limits.grace = grace.min(MAX_DURATION);
        self
    }

    /// Limits the duration of each attempt. Default: no limit.
    ///
    /// An attempt that exceeds the limit is dropped at its next `.await`, and has
    /// [failed](crate::RunOutcome::Failed).
    ///
    /// A run that takes implausibly long is logged, by the same rule as for
    /// the jobs of a queue. Until 5 runs have completed on the holder, a run may take at
    /// least the time between two runs, within 1 minute and 6 hours.
    pub fn timeout(mut self, limit: Duration) -> Schedule<M> {
        self.options.limits.timeout = Some(limit.min(MAX_DURATION));
        self
    }

    /// Retries a failed or interrupted run up to `retries` times, with the same [`Due`]. Default: 0.
    ///
    /// The job must be idempotent: an interrupted attempt may have done part or all of its work. A retry runs
    /// on whichever node holds the lease by then. Later due times wait for it, subject to [`Missed`]. A run
    /// that returns [`Retry::never`](crate::Retry::never) is not retried.
    pub fn retries(mut self, retries: u32) -> Schedule<M> {
        self.options.retries = retries;
        self
    }

    /// Sets the delay before the first retry. It doubles for each further retry, at most six times. Default:
    /// 5 s.
    pub fn retry_delay(mut self, delay: Duration) -> Schedule<M> {
        self.options.retry_delay = delay.min(MAX_DURATION);
        self
    }

    /// Competes for the lease, and runs `work` at each due time while this node holds it.
    ///
    /// Runs never overlap, and without [`retries`](Schedule::retries) each due time starts at most once in
    /// the cluster. Its [outcome](crate::RunOutcome) is recorded in the store, and logged unless the
    /// run completed. As with [`LeaseBuilder::spawn`](crate::LeaseBuilder::spawn), a run is dropped at
    /// its next `.await` if the lease is lost.
    ///
    /// After a run has failed, the holder gives up the lease, so a retry or the next run can start on another
    /// node. The former holder competes again after an exponential backoff of 1 s to 1 minute.
    ///
    /// Schedules on one lease that are due in the same second run one after the other.
    ///
    /// Only the holder's schedules are in effect. A node logs a warning if its job cannot run because the
    /// holder uses the lease for a different schedule or for continuous work.
    ///
    /// See [`Schedule`] for an example.
    ///
    /// # Cancel safety
    ///
    /// The job must tolerate being dropped at any `.await`. That happens when the lease is lost, the
    /// [timeout](Schedule::timeout) or the [grace period](Schedule::grace_period) expires, or the returned
    /// task is cancelled. Dropping the [`Task`] without cancelling it has no effect.
    pub fn spawn<F, W>(self, work: F) -> Task
    where
        F: FnOnce(Lease<M>, Due) -> W + Clone + Send + 'static,
        W: Future<Output = devts::Result> + Send + 'static,
    {
        let lease = self.lease.clone();
        let work = move |ownership, due| -> BoxFuture<'static, devts::Result> {
            let work = work.clone();
            let lease = Lease::new(HeldLease::resume(&lease, ownership));
            // The call is inside the future, so that user code does not run under the job's lock.
            Box::pin(async move { work(lease, due).await })
        };
        schedule::spawn(self.lease, self.cron, self.reservation, self.options, Box::new(work))
    }
}
