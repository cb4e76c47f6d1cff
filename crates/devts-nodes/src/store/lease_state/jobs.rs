//! The scheduled jobs that have been spawned on this node, grouped by lease.
//!
//! Each spawned schedule competes for its lease in its own task, but only one task can win. The winner
//! therefore runs the jobs of all schedules in its group.

use crate::store::api::schedule::{Missed, Options};
use crate::store::cron::times::{Due, Times};
use crate::store::lease::renew::Lease;
use crate::store::machine::Machine;
use crate::store::schedule::reaper::Reaper;
use devts::Result;
use futures_channel::oneshot;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// With [`Missed::Skip`], a due time is missed after this many seconds, such as after a suspend.
const LATE: u64 = 60;

type Work<M> = Box<dyn Fn(Lease<M>, Due) -> BoxFuture<'static, Result> + Send>;

/// A spawned schedule.
pub(crate) struct Job<M: Machine> {
    pub(crate) times: Times,
    pub(crate) options: Options,
    /// The mutex only makes the user's closure `Sync`.
    work: Mutex<Work<M>>,
    cancelled: Shared<oneshot::Receiver<()>>,
}

impl<M: Machine> Job<M> {
    /// The job is cancelled when the returned sender is dropped.
    pub(crate) fn new<F, W>(times: Times, options: Options, work: F) -> (Arc<Job<M>>, oneshot::Sender<()>)
    where
        F: FnOnce(Lease<M>, Due) -> W + Clone + Send + 'static,
        W: Future<Output = Result> + Send + 'static,
    {
        let (alive, cancelled) = oneshot::channel();
        let work: Work<M> = Box::new(move |lease, due| {
            let work = work.clone();
            async move { work(lease, due).await }.boxed()
        });
        (Arc::new(Job { times, options, work: Mutex::new(work), cancelled: cancelled.shared() }), alive)
    }

    pub(crate) fn start(&self, lease: Lease<M>, due: Due) -> BoxFuture<'static, Result> {
        self.work.lock().unwrap_or_else(PoisonError::into_inner)(lease, due)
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
pub(crate) struct Group<M: Machine> {
    jobs: Mutex<Vec<Weak<Job<M>>>>,
    /// See [`Jobs::attempts`].
    pub(crate) attempts: Weak<()>,
}

impl<M: Machine> Group<M> {
    /// The jobs that have not been cancelled.
    pub(crate) fn jobs(&self) -> Vec<Arc<Job<M>>> {
        let mut jobs = self.jobs.lock().unwrap_or_else(PoisonError::into_inner);
        jobs.retain(|job| job.strong_count() > 0);
        let alive = jobs.iter().filter_map(Weak::upgrade);
        alive.filter(|job| job.cancelled.clone().now_or_never().is_none()).collect()
    }
}

/// The state that a store's node keeps for schedules.
pub(crate) struct Jobs<M: Machine> {
    groups: BTreeMap<String, Weak<Group<M>>>,
    /// Each attempt on this node holds a strong reference until its outcome is recorded.
    attempts: Arc<()>,
    pub(crate) reaper: Reaper,
}

impl<M: Machine> Jobs<M> {
    pub(crate) fn register(&mut self, name: String, job: &Arc<Job<M>>) -> Arc<Group<M>> {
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

impl<M: Machine> Default for Jobs<M> {
    fn default() -> Jobs<M> {
        Jobs { groups: BTreeMap::new(), attempts: Arc::default(), reaper: Reaper::default() }
    }
}

impl<M: Machine> fmt::Debug for Jobs<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jobs").field("leases", &self.groups.keys()).finish_non_exhaustive()
    }
}
