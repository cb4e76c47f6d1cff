//! Decides when a worker briefly delays a command, in order to need fewer of them.
//!
//! Both delays are bounded, and affect only speed: the state machine accepts any command at any time.

use crate::queue::report::JobId;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long after their start the jobs of one claim wait for each other.
const BATCH_WINDOW: Duration = Duration::from_millis(1);
/// A push needs up to two round trips to reach the winner, and its claim two more to reach the other workers.
/// The fifth is a margin.
const YIELDED_ROUND_TRIPS: u32 = 5;
/// A follower learns of the second of two commits in quick succession up to this much later.
const FOLLOWER_LAG: Duration = Duration::from_millis(4);
const MAX_YIELD: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Pacing {
    /// The jobs that the last command has started, and that still run.
    batch: BTreeSet<JobId>,
    batch_started: Duration,
    claim_delay: Duration,
}

impl Pacing {
    /// Records the jobs that a command has started. They may be none.
    pub(super) fn started(&mut self, jobs: BTreeSet<JobId>, now: Duration) {
        if !jobs.is_empty() {
            self.claim_delay = Duration::ZERO;
        }
        self.batch = jobs;
        self.batch_started = now;
    }

    pub(super) fn ended(&mut self, job: JobId) {
        self.batch.remove(&job);
    }

    /// Returns how long to wait for further outcomes before reporting, or `None` to report now.
    ///
    /// Short jobs that start together end almost together. If the first outcome were sent alone, the other
    /// slots would stay empty for the round trip of that command as well as for their own.
    pub(super) fn report_delay(&self, now: Duration) -> Option<Duration> {
        let remaining = (self.batch_started + BATCH_WINDOW).saturating_sub(now);
        (!self.batch.is_empty() && !remaining.is_zero()).then_some(remaining)
    }

    /// Records an attempt to claim a job that got none, typically because another worker was faster.
    pub(super) fn lost_race(&mut self, round_trip: Duration) {
        self.claim_delay = (round_trip * YIELDED_ROUND_TRIPS + FOLLOWER_LAG).min(MAX_YIELD);
    }

    /// Returns how long a job must be overdue for this worker to send a command that claims it.
    ///
    /// All idle workers see a new job, and only one can get it. The losers leave the next jobs to the winner,
    /// until a job waits long enough to show that the winner is busy or gone.
    pub(super) fn claim_delay(&self) -> Duration {
        self.claim_delay
    }
}
