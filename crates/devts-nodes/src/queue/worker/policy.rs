//! The settings of a worker, and how it turns a failure into a retry or a dead letter.

use crate::queue::limits::ERROR_BYTES;
use crate::queue::machine::command::{ClaimedJob, Outcome};
use crate::queue::machine::state::millis;
use crate::queue::settings::QueueSettings;
use devts_store::__private::attempt::{MAX_DURATION, TimeLimits};
use devts_store::__private::hash::hash_words;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);
/// Without `max_attempts`, a job is retried until its delays add up to this. That outlasts an outage, and a
/// bug that is deployed before a holiday.
const RETRY_PERIOD: Duration = Duration::from_hours(21 * 24);
/// Without `max_attempts`, a job gets this many attempts however long its delays are.
const MIN_ATTEMPTS: u32 = 20;
/// Applies after [`MIN_ATTEMPTS`] where its delay is the longer one. With a backoff of milliseconds, a job
/// that always fails would otherwise run millions of times in the [`RETRY_PERIOD`].
const LATE_BACKOFF: Backoff = Backoff { first: Duration::from_secs(1), max: Duration::from_secs(300) };
const REJECTION_BACKOFF: Backoff = Backoff { first: Duration::from_secs(1), max: Duration::from_secs(600) };

#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    pub(crate) first: Duration,
    pub(crate) max: Duration,
}

impl Backoff {
    /// Returns the longest delay after a failure that had `earlier` failures before it, in milliseconds.
    fn longest(self, earlier: u32) -> u64 {
        // A first delay of zero would otherwise never grow.
        let first = millis(self.first).max(u64::from(earlier > 0));
        first.saturating_mul(2_u64.saturating_pow(earlier)).min(millis(self.max.min(MAX_DURATION)))
    }

    /// Like [`Backoff::longest`], for a job without `max_attempts`.
    fn longest_within_period(self, earlier: u32) -> u64 {
        let late = earlier.checked_sub(MIN_ATTEMPTS - 1).map_or(0, |late| LATE_BACKOFF.longest(late));
        self.longest(earlier).max(late)
    }

    /// Returns the milliseconds to wait after a failure that had `earlier` failures before it.
    fn delay(self, earlier: u32, job: &ClaimedJob) -> u64 {
        with_jitter(self.longest(earlier), job)
    }

    /// Like [`Backoff::delay`], or `None` once the job has been retried for [`RETRY_PERIOD`].
    ///
    /// The period is derived from the number of failures. The age of the job would include its initial delay,
    /// its wait for a worker and its time as a dead letter, and would depend on the wall clocks.
    fn delay_within_period(self, earlier: u32, job: &ClaimedJob) -> Option<u64> {
        let longest = |earlier| self.longest_within_period(earlier);
        // Every backoff has reached its maximum after 64 doublings.
        let doublings = earlier.min(u64::BITS);
        let while_doubling: u64 = (0..doublings).map(longest).sum();
        let at_maximum = longest(doublings).saturating_mul((earlier - doublings).into());
        // The jitter takes off a quarter on average.
        let waited = while_doubling.saturating_add(at_maximum) / 4 * 3;
        let is_retried = earlier < MIN_ATTEMPTS - 1 || waited < millis(RETRY_PERIOD);
        is_retried.then(|| with_jitter(longest(earlier), job))
    }
}

/// Takes off up to half of a delay, so that jobs that failed together do not retry together.
fn with_jitter(longest: u64, job: &ClaimedJob) -> u64 {
    longest - hash_words(&[job.id.get(), job.claim]) % (longest / 2 + 1)
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    /// `None` retries for [`RETRY_PERIOD`].
    pub(crate) max_attempts: Option<u32>,
    pub(crate) backoff: Backoff,
    pub(crate) limits: TimeLimits,
    pub(crate) queue: QueueSettings,
}

impl Default for Policy {
    fn default() -> Policy {
        Policy {
            max_attempts: None,
            backoff: Backoff { first: Duration::from_secs(1), max: HOUR },
            limits: TimeLimits::default(),
            queue: QueueSettings::default(),
        }
    }
}

impl Policy {
    pub(super) fn failed(&self, job: &ClaimedJob, error: String) -> Outcome {
        let retry = match self.max_attempts {
            Some(max) => {
                (job.failures.saturating_add(1) < max).then(|| self.backoff.delay(job.failures, job))
            }
            None => self.backoff.delay_within_period(job.failures, job),
        };
        Outcome::Failed { error: truncate(error), retry }
    }
}

pub(super) fn failed_permanently(error: String) -> Outcome {
    Outcome::Failed { error: truncate(error), retry: None }
}

pub(super) fn undecodable(job: &ClaimedJob, error: &str) -> Outcome {
    Outcome::Undecodable {
        error: truncate(format!("it cannot be decoded: {error}")),
        retry: REJECTION_BACKOFF.delay_within_period(job.rejections, job),
    }
}

fn truncate(mut error: String) -> String {
    error.truncate(error.floor_char_boundary(ERROR_BYTES));
    error
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::report::JobId;
    use std::collections::BTreeSet;

    const DAY: Duration = Duration::from_hours(24);

    fn job(id: u64, earlier: u32) -> ClaimedJob {
        ClaimedJob {
            id: JobId(id),
            claim: 7,
            payload: Default::default(),
            pushed: 0,
            failures: earlier,
            rejections: earlier,
            round: Default::default(),
        }
    }

    #[test]
    fn backoff_doubles_up_to_its_maximum_with_jitter() {
        let backoff = Policy::default().backoff;
        for (earlier, longest) in [(0, 1000), (1, 2000), (5, 32_000), (12, 3_600_000), (u32::MAX, 3_600_000)]
        {
            let delays: BTreeSet<u64> =
                (0..100).map(|id| backoff.delay(earlier, &job(id, earlier))).collect();
            assert!(delays.iter().all(|delay| (longest / 2..=longest).contains(delay)), "{delays:?}");
            assert!(delays.len() > 50, "too little jitter: {delays:?}");
        }
    }

    /// Returns the delays of a job that fails until it is a dead letter.
    fn delays(policy: Policy) -> Vec<u64> {
        let retry = |earlier: u32| match policy.failed(&job(earlier.into(), earlier), String::new()) {
            Outcome::Failed { retry, .. } => retry,
            _ => None,
        };
        (0..).map_while(retry).collect()
    }

    fn with_backoff(first: Duration, max: Duration) -> Policy {
        Policy { backoff: Backoff { first, max }, ..Policy::default() }
    }

    #[test]
    fn job_is_retried_for_three_weeks_with_any_usual_backoff() {
        let minutes = |count: u64| Duration::from_secs(60 * count);
        let policies =
            [Policy::default(), with_backoff(Duration::ZERO, minutes(10)), with_backoff(HOUR, HOUR)];
        for policy in policies {
            let delays = delays(policy);
            assert!((20..=21).contains(&(delays.iter().sum::<u64>() / millis(DAY))), "{policy:?}");
            assert!(delays.iter().all(|delay| *delay <= millis(policy.backoff.max)));
        }
    }

    #[test]
    fn extreme_backoff_neither_loops_nor_loses_the_job() {
        let immediate = with_backoff(Duration::ZERO, Duration::ZERO);
        assert!(matches!(
            immediate.failed(&job(1, 18), String::new()),
            Outcome::Failed { retry: Some(0), .. }
        ));
        let late = immediate.failed(&job(1, 19), String::new());
        assert!(matches!(late, Outcome::Failed { retry: Some(500..=1000), .. }));
        let slowed = delays(immediate);
        assert!(slowed[28..].iter().all(|delay| (150_000..=300_000).contains(delay)));
        assert!((20..=21).contains(&(slowed.iter().sum::<u64>() / millis(DAY))));

        let delays = delays(with_backoff(Duration::MAX, Duration::MAX));
        assert_eq!(delays.len(), 19);
        assert!(delays.iter().all(|delay| *delay <= millis(MAX_DURATION)));
    }

    #[test]
    fn max_attempts_replaces_the_period() {
        for attempts in [1, 5, 1000] {
            let policy = Policy { max_attempts: Some(attempts), ..Policy::default() };
            assert_eq!(delays(policy).len() as u32, attempts - 1);
        }
    }

    #[test]
    fn undecodable_job_is_offered_for_three_weeks() {
        let delays = (0..).map_while(|earlier| match undecodable(&job(earlier.into(), earlier), "") {
            Outcome::Undecodable { retry, .. } => retry,
            _ => None,
        });
        assert!((20..=21).contains(&(delays.sum::<u64>() / millis(DAY))));
    }

    #[test]
    fn long_error_is_truncated_at_a_character_boundary() {
        assert_eq!(truncate("short".into()), "short");
        assert_eq!(truncate(format!("x{}", "ü".repeat(500))).len(), ERROR_BYTES - 1);
    }
}
