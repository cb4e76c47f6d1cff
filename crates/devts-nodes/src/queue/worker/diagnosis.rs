//! `Diagnosis`: whether the failures of a worker show that its host is at fault, so that a warning is due.
//!
//! A few jobs that fail everywhere make a healthy worker yield too. That costs little, but a warning would
//! send the operator to the wrong place, so it needs more evidence than yielding does.

use crate::queue::machine::command::Outcome;
use crate::queue::machine::inspect::Fate;
use crate::queue::report::JobId;
use std::time::Duration;

/// How many failed jobs are followed. Beyond that, the older ones are kept, because they are retried first.
const FOLLOWED: usize = 16;
/// Without a job that completes elsewhere, it takes this many failed first attempts, each after `SPACING`.
/// One burst of bad jobs counts once, and a healthy worker would get a good job in between.
const LASTING: u32 = 10;
const SPACING: Duration = Duration::from_secs(30);

/// The evidence since the worker's last success.
#[derive(Default)]
pub(super) struct Diagnosis {
    /// The jobs that have failed only here, and are waiting for their second attempt or are in it.
    followed: Vec<JobId>,
    has_uncounted_failure: bool,
    spaced_failures: u32,
    next_count: Duration,
}

impl Diagnosis {
    /// Records a first attempt that has not completed. A later attempt has failed before, possibly elsewhere.
    pub(super) fn first_attempt_ended(&mut self, job: JobId, outcome: &Outcome, now: Duration) {
        // A job that needs another binary says nothing about the host.
        let Outcome::Failed { retry, .. } = outcome else { return };
        if retry.is_some() && self.followed.len() < FOLLOWED {
            self.followed.push(job);
        }
        self.has_uncounted_failure |= now >= self.next_count;
    }

    pub(super) fn followed(&self) -> Vec<JobId> {
        self.followed.clone()
    }

    /// Takes the fates of the [followed](Diagnosis::followed) jobs. Returns the evidence against the host, if
    /// there is enough. Without `has_contrast`, the other workers fail too, as in an outage of a provider.
    pub(super) fn review(
        &mut self,
        fates: &[Fate],
        has_contrast: bool,
        now: Duration,
    ) -> Option<&'static str> {
        let mut remaining = fates.iter();
        self.followed.retain(|_| remaining.next() == Some(&Fate::Open));
        if !has_contrast {
            return None;
        }
        if fates.contains(&Fate::Gone) {
            return Some("a job that failed here has completed elsewhere");
        }
        if !std::mem::take(&mut self.has_uncounted_failure) {
            return None;
        }
        self.spaced_failures += 1;
        self.next_count = now + SPACING;
        (self.spaced_failures >= LASTING).then_some("that has lasted for minutes while theirs complete")
    }
}
