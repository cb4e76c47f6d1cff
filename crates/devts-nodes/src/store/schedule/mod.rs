//! Runs a job at the times of a cron expression, on the node that holds a lease.
//!
//! Every due time gets exactly one outcome in the lease's ledger. An attempt is committed before the job
//! starts, so any node can tell that it never ended.

mod attempt;
mod ledger;
pub(crate) mod reaper;
mod runner;
pub(crate) mod standby;

use crate::store::cron::times::Times;
use crate::store::lease::{LeaseClient, RETRY_DELAY};
use crate::store::lease_state::jobs::{Job, JobWork, Options};
use attempt::{RECORDING, first};
use devts::Task;

/// Starts the task that competes for the lease, and runs `work` at each due time while this node holds it.
pub(crate) fn spawn(lease: LeaseClient, times: Times, options: Options, work: JobWork) -> Task {
    let (job, alive) = Job::new(times, options, work);
    let node = lease.store.node().clone();
    let task = async move {
        let _alive = alive;
        let node = lease.store.node();
        // Created in this task, so that a job which stops its own node does not wait for the guard.
        let Some(guard) = node.delay_stop(options.grace + 2 * RECORDING) else { return };
        let name = lease.name().to_owned();
        let registered = job.clone();
        let Ok(group) = node.with(move |server, _| server.jobs().register(name, &registered)).await else {
            return;
        };
        let compete = lease.compete(Box::new(move |held| Box::pin(runner::run(held, group.clone()))));
        first(compete, standby::watch_owner(&lease, &job)).await;
        first(standby::support_runs(&lease.store), node.sleep(options.grace + RECORDING)).await;
        drop(guard);
        // The task of another schedule may be running this job, which returning would cancel.
        while node.with(|server, _| server.jobs().is_running()).await.unwrap_or(false) {
            node.sleep(RETRY_DELAY).await;
        }
    };
    // The task renews its lease for as long as the node runs, so it must not join the caller's trace.
    devts::untraced(|| node.spawn(task))
}
