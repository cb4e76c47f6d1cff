//! The scheduled jobs that have been spawned on this node, grouped by lease.
//!
//! Each spawned schedule competes for its lease in its own task, but only one task can win. The winner
//! therefore runs the jobs of all schedules in its group.

use super::ownership::Ownership;
use crate::store::cron::times::{Due, Times};
use devts::Result;
use futures_channel::oneshot;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

/// With [`Missed::Skip`], a due time is missed after this many seconds, such as after a suspend.
const LATE: u64 = 60;

/// What a schedule does with times that came due while no node had the lease, or during an earlier run.
///
/// Times that do not run are recorded as [`RunOutcome::Skipped`](crate::store::RunOutcome::Skipped).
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

/// Starts one attempt of a job, under the ownership of whichever task has won the lease.
pub(crate) type JobWork = Box<dyn Fn(Arc<Ownership>, Due) -> BoxFuture<'static, Result> + Send>;

/// A spawned schedule.
pub(crate) struct Job {
    pub(crate) times: Times,
    pub(crate) options: Options,
    /// The mutex only makes the user's closure `Sync`.
    work: Mutex<JobWork>,
    cancelled: Shared<oneshot::Receiver<()>>,
}

impl Job {
    /// The job is cancelled when the returned sender is dropped.
    pub(crate) fn new(times: Times, options: Options, work: JobWork) -> (Arc<Job>, oneshot::Sender<()>) {
        let (alive, cancelled) = oneshot::channel();

        (Arc::new(Job { times, options, work: Mutex::new(work), cancelled: cancelled.shared() }), alive)
    }

    pub(crate) fn start(&self, ownership: Arc<Ownership>, due: Due) -> BoxFuture<'static, Result> {
        self.work.lock().unwrap_or_else(PoisonError::into_inner)(ownership, due)
    }

    pub(crate) async fn cancelled(&self) {
        _ = self.cancelled.clone().await;
    }

    /// The first due time after `cursor` that this job does not skip. Before `idle_since` it could not run.
    pub(crate) fn next_run(&self, cursor: u64, idle_since: u64, now: u64) -> Option<u64> {
        let after = |secs| self.times.after(secs).map(|due| due.secs());
        match self.options.missed {
            Missed::All => after(cursor),
            Missed::Newest => match after(cursor)? {
                next if next < now => Some(self.times.until(now).map_or(next, |due| due.secs().max(next))),
                next => Some(next),
            },
            Missed::Skip => match after(cursor.max(idle_since))? {
                next if now > next + LATE => after(now),
                next => Some(next),
            },
        }
    }
}

/// The jobs of one lease on this node, in the order in which they were registered.
pub(crate) struct Group {
    jobs: Mutex<Vec<Weak<Job>>>,
    /// See [`Jobs::attempts`].
    pub(crate) attempts: Weak<()>,
}

impl Group {
    /// The jobs that have not been cancelled.
    pub(crate) fn jobs(&self) -> Vec<Arc<Job>> {
        let mut jobs = self.jobs.lock().unwrap_or_else(PoisonError::into_inner);
        jobs.retain(|job| job.strong_count() > 0);
        let alive = jobs.iter().filter_map(Weak::upgrade);
        alive.filter(|job| job.cancelled.clone().now_or_never().is_none()).collect()
    }
}

/// The state that a store's node keeps for schedules.
#[derive(Default)]
pub(crate) struct Jobs {
    groups: BTreeMap<String, Weak<Group>>,
    /// Each attempt on this node holds a strong reference until its outcome is recorded.
    attempts: Arc<()>,
}

impl Jobs {
    pub(crate) fn register(&mut self, name: String, job: &Arc<Job>) -> Arc<Group> {
        self.groups.retain(|_, group| group.strong_count() > 0);
        let known = self.groups.get(&name).and_then(Weak::upgrade);
        let group = known.unwrap_or_else(|| {
            Arc::new(Group { jobs: Mutex::default(), attempts: Arc::downgrade(&self.attempts) })
        });
        group.jobs.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::downgrade(job));
        self.groups.insert(name, Arc::downgrade(&group));
        group
    }

    /// Whether a scheduled job runs on this node.
    pub(crate) fn is_running(&self) -> bool {
        Arc::strong_count(&self.attempts) > 1
    }
}

impl fmt::Debug for Jobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jobs").field("leases", &self.groups.keys()).finish_non_exhaustive()
    }
}
