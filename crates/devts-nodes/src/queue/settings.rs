//! The settings that concern a whole queue, rather than the attempts of one worker.

use super::capacity::Capacity;
use super::limits::{DEAD_RETENTION, MAX_QUEUE_BYTES, QUEUE_JOBS};
use super::machine::command::RunLimits;
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueSettings {
    pub(crate) jobs: u64,
    /// The capacity in bytes, if the user has set it.
    pub(crate) bytes: Option<u64>,
    /// The number of dead letters to keep, if the user has set it.
    pub(crate) dead_jobs: Option<u64>,
    pub(crate) dead_retention: Duration,
    pub(crate) run_limits: RunLimits,
}

impl Default for QueueSettings {
    fn default() -> QueueSettings {
        QueueSettings {
            jobs: QUEUE_JOBS,
            bytes: None,
            dead_jobs: None,
            dead_retention: DEAD_RETENTION,
            run_limits: RunLimits::default(),
        }
    }
}

impl QueueSettings {
    pub(crate) fn capacity(&self) -> Capacity {
        let capacity = Capacity::for_jobs(self.jobs);
        Capacity { bytes: self.bytes.unwrap_or(capacity.bytes).min(MAX_QUEUE_BYTES), ..capacity }
    }

    /// By default, all jobs of a full queue can die without any being removed.
    pub(crate) fn dead_capacity(&self) -> Capacity {
        let capacity = Capacity::for_jobs(self.dead_jobs.unwrap_or(self.jobs.max(QUEUE_JOBS)));
        Capacity { bytes: capacity.bytes.max(self.capacity().bytes), ..capacity }
    }
}
