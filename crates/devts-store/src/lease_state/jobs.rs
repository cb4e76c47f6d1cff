//! A spawned schedule, and which of its due times it runs.

use super::ownership::Ownership;
use crate::cron::schedule::{CronSchedule, Due};
use crate::support::attempt::TimeLimits;
use crate::support::sync::lock;
use devts::Result;
use futures_channel::oneshot;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// With [`Missed::Skip`], a run is skipped if it is more than this many seconds late, for example after a
/// suspend.
const LATE: u64 = 60;

/// The policy for due times that passed while no node held the lease, or while an earlier run was in
/// progress.
///
/// Times that do not run are recorded as [`RunOutcome::Skipped`](crate::RunOutcome::Skipped).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Missed {
    /// Run only the most recent missed time, immediately.
    #[default]
    Newest,
    /// Run every missed time, oldest first.
    All,
    /// Skip the times that passed during the schedule's own previous run, or during a delay of more than a
    /// minute, such as an outage. After a shorter delay, such as a takeover, the most recent time still runs.
    ///
    /// Waiting for another schedule of the lease that is due in the same second does not count as a delay.
    Skip,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct JobOptions {
    pub(crate) missed: Missed,
    pub(crate) limits: TimeLimits,
    pub(crate) retries: u32,
    pub(crate) retry_delay: Duration,
}

/// Starts one attempt of a job, under the ownership of whichever task has won the lease.
pub(crate) type JobWork = Box<dyn Fn(Arc<Ownership>, Due) -> BoxFuture<'static, Result> + Send>;

/// A spawned schedule.
pub(crate) struct ScheduledJob {
    pub(crate) cron: CronSchedule,
    pub(crate) options: JobOptions,
    /// The mutex is only here to make the user's closure `Sync`.
    work: Mutex<JobWork>,
    cancelled: Shared<oneshot::Receiver<()>>,
}

impl ScheduledJob {
    /// Creates a job, which is cancelled when the returned sender is dropped.
    pub(crate) fn new(
        cron: CronSchedule,
        options: JobOptions,
        work: JobWork,
    ) -> (Arc<ScheduledJob>, oneshot::Sender<()>) {
        let (alive, cancelled) = oneshot::channel();
        let job = ScheduledJob { cron, options, work: Mutex::new(work), cancelled: cancelled.shared() };
        (Arc::new(job), alive)
    }

    pub(crate) fn start(&self, ownership: Arc<Ownership>, due: Due) -> BoxFuture<'static, Result> {
        lock(&self.work)(ownership, due)
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.cancelled.clone().now_or_never().is_some()
    }

    pub(crate) async fn cancelled(&self) {
        _ = self.cancelled.clone().await;
    }

    /// Returns the first due time after `cursor` that this job's [`Missed`] policy does not skip.
    /// `idle_since` is when the last attempt of this job ended.
    pub(crate) fn next_run(&self, cursor: u64, idle_since: u64, now: u64) -> Option<u64> {
        let after = |secs| self.cron.after(secs).map(|due| due.secs());
        let newest = |next: u64| match next < now {
            true => self.cron.until(now).map_or(next, |due| due.secs().max(next)),
            false => next,
        };
        match self.options.missed {
            Missed::All => after(cursor),
            Missed::Newest => after(cursor).map(newest),
            Missed::Skip => match after(cursor.max(idle_since))? {
                next if self.is_too_late(next, now) => after(now),
                next => Some(newest(next)),
            },
        }
    }

    /// Returns whether the policy skips a run that should have started at `start`.
    pub(crate) fn is_too_late(&self, start: u64, now: u64) -> bool {
        self.options.missed == Missed::Skip && now > start + LATE
    }
}
