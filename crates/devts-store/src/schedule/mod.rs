//! Runs a job at the times of a cron expression, on the node that holds a lease.
//!
//! Every due time gets exactly one outcome in the lease's ledger. An attempt is committed before the job
//! starts, so any node can tell that it never ended.

mod clock;
mod conflict;
mod recorded_attempt;
pub(crate) mod reservation;
mod scheduler;
mod skipped;
mod watch;

use crate::cron::schedule::CronSchedule;
use crate::lease::{LeaseClient, RETRY_DELAY};
use crate::lease_state::jobs::{JobOptions, JobWork, ScheduledJob};
use crate::support::attempt::first;
use devts::operations::Task;
use reservation::Reservation;
use std::sync::Arc;

/// Starts the task that competes for the lease, and runs `work` at each due time while this node holds it.
pub(crate) fn spawn(
    lease: LeaseClient,
    cron: CronSchedule,
    reservation: Arc<Reservation>,
    options: JobOptions,
    work: JobWork,
) -> Task {
    let (job, alive) = ScheduledJob::new(cron, options, work);
    let node = lease.store.node().clone();
    let held = reservation.clone();
    let task = async move {
        let _alive = alive;
        let _reservation = held;
        let node = lease.store.node();
        let name = lease.name().to_owned();
        let registered = job.clone();
        let group = node.with(move |server, cx| {
            let is_first = !server.jobs().has_schedules();
            let group = server.jobs().register(name, &registered);
            if is_first {
                server.poll_peers(cx); // a store without a state machine reads clocks only for its schedules
            }
            group
        });
        let Ok(group) = group.await else { return };
        let compete = lease.compete(Box::new(move |held| Box::pin(scheduler::run(held, group.clone()))));
        first(compete, conflict::watch_owner(&lease, &job)).await;
        // The task of another schedule may be running this job, which returning would cancel.
        while node.with(|server, _| server.jobs().is_running()).await.unwrap_or(false) {
            node.sleep(RETRY_DELAY).await;
        }
    };
    // The task renews its lease for as long as the node runs, so it must not join the caller's trace.
    let task = devts::traces::untraced(|| node.spawn(task));
    reservation.spawned(&task);
    task
}
