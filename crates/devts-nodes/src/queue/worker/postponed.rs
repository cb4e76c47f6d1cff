//! Notices jobs that are postponed again and again, which the store does not count.
//!
//! The age of a job would include its initial delay, its wait for a worker and its retries. Each worker
//! therefore measures from the first postponement that it has seen itself.

use crate::queue::report::JobId;
use devts_store::internal::sync::lock;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// Further jobs are not watched until there is space. The warning names only one job, so a sample is enough.
const MAX_WATCHED: usize = 1024;

/// The jobs whose latest attempt on this worker was postponed.
#[derive(Default)]
pub(super) struct Postponed(Mutex<BTreeMap<JobId, Streak>>);

/// Both values are times of the store.
struct Streak {
    started: Duration,
    /// If the job has not come back by then, it has probably finished on another worker.
    expires: Duration,
}

impl Postponed {
    fn streaks(&self) -> MutexGuard<'_, BTreeMap<JobId, Streak>> {
        lock(&self.0)
    }

    /// Records a postponement, and returns for how long the job has been postponed if that is suspicious. The
    /// shorter the delay, the sooner it is.
    pub(super) fn record(&self, job: JobId, time: Duration, delay: Duration) -> Option<Duration> {
        let threshold = (delay * 100).clamp(HOUR, DAY);
        let mut streaks = self.streaks();
        let started = streaks.remove(&job).map_or(time, |streak| streak.started);
        if streaks.len() >= MAX_WATCHED {
            // Evicting a job that may come back would restart its streak, and under load none would last.
            streaks.retain(|_, streak| streak.expires > time);
        }
        if streaks.len() < MAX_WATCHED {
            streaks.insert(job, Streak { started, expires: time + delay + threshold });
        }
        Some(time.saturating_sub(started)).filter(|duration| *duration >= threshold)
    }

    pub(super) fn forget(&self, job: JobId) {
        self.streaks().remove(&job);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_secs(10);

    #[test]
    fn flood_keeps_the_watched_jobs_until_they_expire() {
        let postponed = Postponed::default();
        for id in 0..2 * MAX_WATCHED as u64 {
            assert_eq!(postponed.record(JobId(id), HOUR, DELAY), None);
        }
        assert_eq!(postponed.streaks().len(), MAX_WATCHED);
        assert_eq!(postponed.record(JobId(0), 2 * HOUR, DELAY), Some(HOUR));

        let later_job = JobId(u64::MAX);
        assert_eq!(postponed.record(later_job, 3 * HOUR, DELAY), None);
        assert_eq!(postponed.record(later_job, 4 * HOUR, DELAY), Some(HOUR));
        assert_eq!(postponed.streaks().len(), 2);
    }
}
