//! `Schedule`: a job that runs at the times of a cron expression, on the node that owns a lease.
//!
//! Every due time gets exactly one outcome in the lease's ledger. An attempt is committed before the job starts,
//! so any node can tell that it never ended.

use super::node::Store;
use crate::store::cron::times::{Due, ScheduleError, Times};
use crate::store::lease::acquire::LeaseBuilder;
use crate::store::lease::renew::{Lease, PAUSE};
use crate::store::lease_state::jobs::Job;
use crate::store::lease_state::ledger;
use crate::store::lease_state::runs::Runs;
use crate::store::machine::Machine;
use crate::store::schedule::attempt::first;
use crate::store::schedule::{runner, standby};
use crate::store::storage::map::{Only, Write};
use devts::Task;
use std::future::Future;
use std::time::Duration;

/// How long a stopping node waits, beyond the grace period, for an outcome to be committed.
pub(crate) const RECORDING: Duration = Duration::from_secs(2);
/// Longer settings are reduced to this, so that arithmetic on them cannot overflow.
const LONGEST: Duration = Duration::from_secs(365 * 24 * 3600);

/// What a schedule does with times that came due while no node had the lease, or during an earlier run.
///
/// Times that do not run are recorded as [`RunOutcome::Skipped`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Missed {
    /// The newest of them runs at once.
    #[default]
    Newest,
    /// Each of them runs, the oldest first.
    All,
    /// None of them runs. A time is missed after a minute, such as when the machine was suspended.
    Skip,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    pub(crate) missed: Missed,
    pub(crate) grace: Duration,
    pub(crate) timeout: Option<Duration>,
    pub(crate) retries: u32,
    pub(crate) retry_delay: Duration,
}

/// A job that runs at the times of a cron expression. Created by [`LeaseBuilder::schedule`].
///
/// ```
/// # use devts_nodes::store::{Store, StoreHandle};
/// # use std::time::Duration;
/// # async fn write_invoices(day: String) -> devts::Result { Ok(()) }
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let directory = std::env::temp_dir().join(format!("devts-retries-{}", std::process::id()));
/// # let node = devts::join((), Store::open(&directory)?).expect(1).await?;
/// # let store = StoreHandle::from(node.clone());
/// store
///     .lease("invoices")
///     .schedule("0 3 * * *", "Europe/Berlin")?
///     .grace_period(Duration::from_secs(60))
///     .timeout(Duration::from_secs(600))
///     .retries(3)
///     .retry_delay(Duration::from_secs(30))
///     .spawn(async |_lease, due| write_invoices(format!("{due:.10}")).await);
/// # node.stop().await?;
/// # std::fs::remove_dir_all(directory)?;
/// # Ok(()) }) }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a schedule does nothing until `spawn`"]
pub struct Schedule<M: Machine = ()> {
    lease: LeaseBuilder<M>,
    times: Times,
    options: Options,
}

impl<M: Machine> Schedule<M> {
    pub(crate) fn new(
        lease: LeaseBuilder<M>,
        expression: &str,
        zone: &str,
    ) -> Result<Schedule<M>, ScheduleError> {
        let options = Options {
            missed: Missed::default(),
            // With the time to record and the node's `stop_timeout`, this fits Kubernetes' default of 30 s.
            grace: Duration::from_secs(20),
            timeout: None,
            retries: 0,
            retry_delay: Duration::from_secs(5),
        };
        Ok(Schedule { lease, times: Times::new(expression, zone)?, options })
    }

    /// Sets what happens to times that came due while the job could not run. Default: the newest of them runs.
    pub fn missed(mut self, missed: Missed) -> Schedule<M> {
        self.options.missed = missed;
        self
    }

    /// Sets how long a graceful stop of the node waits for a run in progress. Default: 20 s.
    ///
    /// After that the run is dropped and recorded as [interrupted](RunOutcome::Interrupted). The supervisor of
    /// the process must allow this much time before SIGKILL, plus the time that the node needs to stop.
    pub fn grace_period(mut self, grace: Duration) -> Schedule<M> {
        self.options.grace = grace.min(LONGEST);
        self
    }

    /// Limits the duration of each attempt. Default: no limit.
    ///
    /// An attempt that exceeds the limit is dropped at its next `.await`, and has [failed](RunOutcome::Failed).
    pub fn timeout(mut self, limit: Duration) -> Schedule<M> {
        self.options.timeout = Some(limit.min(LONGEST));
        self
    }

    /// Retries a failed or interrupted run up to `retries` times, with the same [`Due`]. Default: 0.
    ///
    /// The job must be idempotent: an interrupted attempt may have done part or all of its work. A retry runs
    /// on whichever node owns the lease by then. Later due times wait for it, subject to [`Missed`].
    pub fn retries(mut self, retries: u32) -> Schedule<M> {
        self.options.retries = retries;
        self
    }

    /// Sets the delay before the first retry. It doubles for each further retry, at most six times. Default: 5 s.
    pub fn retry_delay(mut self, delay: Duration) -> Schedule<M> {
        self.options.retry_delay = delay.min(LONGEST);
        self
    }

    /// Competes for the lease, and runs `work` at each due time while this node owns it.
    ///
    /// Runs never overlap, and without [`retries`](Schedule::retries) each due time starts at most once in the
    /// cluster. Its [outcome](RunOutcome) is recorded in the store, and logged unless the run completed. As with
    /// [`LeaseBuilder::spawn`], a run is dropped at its next `.await` if the lease is lost.
    ///
    /// Several schedules on one lease form a single job that runs at the times of all of them. If two are due
    /// in the same second, only one runs, and a warning is logged.
    pub fn spawn<F, W>(self, work: F) -> Task
    where
        F: FnOnce(Lease<M>, Due) -> W + Clone + Send + 'static,
        W: Future<Output = devts::Result> + Send + 'static,
    {
        let Schedule { lease, times, options } = self;
        let (job, alive) = Job::new(times, options, work);
        let node = lease.store.node().clone();
        let task = async move {
            let _alive = alive;
            let node = lease.store.node();
            // Created in this task, so that a job which stops its own node does not wait for the guard.
            let Some(guard) = node.delay_stop(options.grace + 2 * RECORDING) else { return };
            let name = lease.name().to_owned();
            let registered = job.clone();
            let Ok(group) = node.with(move |store, _| store.jobs.register(name, &registered)).await else {
                return;
            };
            let compete = lease.compete(move |owned| runner::run(owned, group));
            first(compete, standby::watch_owner(&lease, &job)).await;
            first(standby::support_runs(&lease.store), node.sleep(options.grace + RECORDING)).await;
            drop(guard);
            // The task of another schedule may be running this job, which returning would cancel.
            while node.with(|store, _| store.jobs.is_running()).await.unwrap_or(false) {
                node.sleep(PAUSE).await;
            }
        };
        // The task renews its lease for as long as the node runs, so it must not join the caller's trace.
        devts::untraced(|| node.spawn(task))
    }
}

/// The outcomes of all schedules as this node knows them, with the names of their leases.
pub(crate) fn all_runs<M: Machine>(store: &Store<M>) -> impl Iterator<Item = (&str, Runs)> {
    store.map_at(0).into_iter().flat_map(ledger::all).map(|(name, ledger)| (name, ledger.runs))
}

/// The write that deletes the outcomes of a lease, if it has any.
pub(crate) fn forget_runs<M: Machine>(store: &Store<M>, name: &str) -> Option<Write> {
    let key = ledger::key(name);
    let version = store.map_at(0)?.get(&key)?.version;
    Some(Write { key, value: None, only: Only::Version(version) })
}
