//! The settings that concern a whole queue, rather than the attempts of one worker.

use super::capacity::{Capacity, Usage};
use super::limits::{DEAD_RETENTION, MAX_QUEUE_BYTES, QUEUE_JOBS};
use super::machine::command::RunLimits;
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueSettings {
    /// The capacity in jobs and in bytes, as far as the user has set it.
    pub(crate) jobs: Option<u64>,
    pub(crate) bytes: Option<u64>,
    /// The number of dead letters to keep, if the user has set it.
    pub(crate) dead_jobs: Option<u64>,
    pub(crate) dead_retention: Duration,
    pub(crate) run_limits: RunLimits,
}

impl Default for QueueSettings {
    fn default() -> QueueSettings {
        QueueSettings {
            jobs: None,
            bytes: None,
            dead_jobs: None,
            dead_retention: DEAD_RETENTION,
            run_limits: RunLimits::default(),
        }
    }
}

impl QueueSettings {
    pub(crate) fn capacity(&self) -> Option<Capacity> {
        self.jobs.or(self.bytes)?;
        let capacity = Capacity::for_jobs(self.jobs.unwrap_or(QUEUE_JOBS));
        Some(Capacity { bytes: self.bytes.unwrap_or(capacity.bytes).min(MAX_QUEUE_BYTES), ..capacity })
    }

    /// By default, all jobs of a full queue can die without any being removed.
    pub(crate) fn dead_capacity(&self, usage: Usage) -> Capacity {
        let capacity = usage.capacity(self.capacity()).at_least(Capacity::default());
        self.dead_jobs
            .map_or(capacity, |jobs| Capacity { jobs, ..capacity.at_least(Capacity::for_jobs(jobs)) })
    }
}
