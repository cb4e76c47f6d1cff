//! The scheduled jobs that have been spawned on this node, grouped by lease.
//!
//! Each spawned schedule competes for its lease in its own task, but only one task can win. The winner
//! therefore runs the jobs of all schedules in its group.

#[cfg(feature = "cron")]
use super::jobs::ScheduledJob;
#[cfg(feature = "cron")]
use crate::support::sync::lock;
use std::collections::BTreeMap;
use std::fmt;
#[cfg(feature = "cron")]
use std::sync::Mutex;
use std::sync::{Arc, Weak};

/// The jobs of one lease on this node, in the order in which they were registered.
pub(crate) struct JobGroup {
    #[cfg(feature = "cron")]
    jobs: Mutex<Vec<Weak<ScheduledJob>>>,
    /// See [`ScheduledJobs::attempts`].
    pub(crate) attempts: Weak<()>,
}

#[cfg(feature = "cron")]
impl JobGroup {
    /// Returns the jobs that have not been cancelled.
    pub(crate) fn jobs(&self) -> Vec<Arc<ScheduledJob>> {
        let mut jobs = lock(&self.jobs);
        jobs.retain(|job| job.strong_count() > 0);
        let alive = jobs.iter().filter_map(Weak::upgrade);
        alive.filter(|job| !job.is_cancelled()).collect()
    }
}

/// The state that a store's node keeps for schedules.
#[derive(Default)]
pub(crate) struct ScheduledJobs {
    groups: BTreeMap<String, Weak<JobGroup>>,
    /// Each attempt on this node holds a strong reference until its outcome is recorded.
    attempts: Arc<()>,
}

impl ScheduledJobs {
    #[cfg(feature = "cron")]
    pub(crate) fn register(&mut self, name: String, job: &Arc<ScheduledJob>) -> Arc<JobGroup> {
        self.groups.retain(|_, group| group.strong_count() > 0);
        let known = self.groups.get(&name).and_then(Weak::upgrade);
        let group = known.unwrap_or_else(|| {
            Arc::new(JobGroup { jobs: Mutex::default(), attempts: Arc::downgrade(&self.attempts) })
        });
        lock(&group.jobs).push(Arc::downgrade(job));
        self.groups.insert(name, Arc::downgrade(&group));
        group
    }

    pub(crate) fn has_schedules(&self) -> bool {
        self.groups.values().any(|group| group.strong_count() > 0)
    }

    /// Returns whether a scheduled job is running on this node.
    pub(crate) fn is_running(&self) -> bool {
        Arc::strong_count(&self.attempts) > 1
    }
}

impl fmt::Debug for ScheduledJobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScheduledJobs").field("leases", &self.groups.keys()).finish_non_exhaustive()
    }
}
