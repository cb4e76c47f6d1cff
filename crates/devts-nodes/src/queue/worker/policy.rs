//! The settings of a worker, and how it turns a failure into a retry or a dead letter.

use crate::attempt::TimeLimits;
use crate::hash::hash_words;
use crate::queue::limits::ERROR_BYTES;
use crate::queue::machine::command::{ClaimedJob, Outcome};
use crate::queue::machine::state::millis;
use crate::queue::settings::QueueSettings;
use std::time::Duration;

/// A job that no worker can decode is offered for about 11 hours, which outlasts a rolling upgrade.
const MAX_REJECTIONS: u32 = 100;
const REJECTION_BACKOFF: Backoff = Backoff { first: Duration::from_secs(1), max: Duration::from_secs(600) };

#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    pub(crate) first: Duration,
    pub(crate) max: Duration,
}

impl Backoff {
    /// Returns the milliseconds to wait after a failure that had `earlier` failures before it.
    ///
    /// The jitter takes off up to half, so that jobs that failed together do not retry together.
    fn delay(self, earlier: u32, job: &ClaimedJob) -> u64 {
        let longest = millis(self.first).saturating_mul(2_u64.saturating_pow(earlier)).min(millis(self.max));
        longest - hash_words(&[job.id.get(), job.claim]) % (longest / 2 + 1)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    pub(crate) max_attempts: u32,
    pub(crate) backoff: Backoff,
    pub(crate) limits: TimeLimits,
    pub(crate) queue: QueueSettings,
}

impl Default for Policy {
    fn default() -> Policy {
        Policy {
            max_attempts: 20,
            backoff: Backoff { first: Duration::from_secs(1), max: Duration::from_secs(3600) },
            limits: TimeLimits::default(),
            queue: QueueSettings::default(),
        }
    }
}

impl Policy {
    pub(super) fn failed(&self, job: &ClaimedJob, error: String) -> Outcome {
        let may_retry = job.failures.saturating_add(1) < self.max_attempts;
        Outcome::Failed {
            error: truncate(error),
            retry: may_retry.then(|| self.backoff.delay(job.failures, job)),
        }
    }
}

pub(super) fn undecodable(job: &ClaimedJob, error: &str) -> Outcome {
    let may_retry = job.rejections.saturating_add(1) < MAX_REJECTIONS;
    Outcome::Undecodable {
        error: truncate(format!("it cannot be decoded: {error}")),
        retry: may_retry.then(|| REJECTION_BACKOFF.delay(job.rejections, job)),
    }
}

fn truncate(mut error: String) -> String {
    let end = (0..=ERROR_BYTES).rfind(|end| error.is_char_boundary(*end)).unwrap_or_default();
    error.truncate(end);
    error
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::report::JobId;
    use std::collections::BTreeSet;

    fn job(id: u64, earlier: u32) -> ClaimedJob {
        ClaimedJob {
            id: JobId(id),
            claim: 7,
            payload: Default::default(),
            pushed: 0,
            failures: earlier,
            rejections: earlier,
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

    #[test]
    fn undecodable_job_is_offered_for_about_eleven_hours() {
        let delays = (0..).map_while(|earlier| match undecodable(&job(earlier.into(), earlier), "") {
            Outcome::Undecodable { retry, .. } => retry,
            _ => None,
        });
        assert!((10..=12).contains(&(delays.sum::<u64>() / 3_600_000)));
    }

    #[test]
    fn long_error_is_truncated_at_a_character_boundary() {
        assert_eq!(truncate("short".into()), "short");
        assert_eq!(truncate(format!("x{}", "ü".repeat(500))).len(), ERROR_BYTES - 1);
    }
}
