//! Decides when a replica publishes its digest.
//!
//! One write changes the digest of every replica, and every digest travels to every member. Publishing each
//! change would therefore cost far more than the writes. Digests can only be compared while the map is quiet
//! anyway, so a replica waits until its digest has stopped changing.
//!
//! A map with occasional writes is quiet after each of them. Every publication therefore incurs a *debt*,
//! which time pays off, and the wait grows with the debt. In the long run a replica publishes once per
//! [`COST_PER_MEMBER`] and member, so the traffic of a member depends neither on the writes nor on the size
//! of the cluster.

use std::time::Duration;

/// The debt that a publication incurs for each member that receives it.
const COST_PER_MEMBER: Duration = Duration::from_secs(1);
/// How long a digest must stay the same for each member, if there is no debt.
const QUIET_PER_MEMBER: Duration = Duration::from_millis(30);
/// The limit of that time in a large cluster.
const MAX_QUIET: Duration = Duration::from_secs(2);
/// The ratio between the debt and the time by which it lengthens the wait.
const DEBT_PER_QUIET: u32 = 64;

/// The publications of a value that is sampled at a fixed interval.
#[derive(Debug)]
pub(super) struct Publications<T> {
    published: Option<T>,
    /// The last sample, and the number of samples in a row that have repeated it.
    sample: Option<T>,
    repeats: u32,
    /// The time of the last sample that was equal to the published value.
    current_at: Duration,
    /// The time at which the debt is paid off.
    paid_at: Duration,
}

impl<T: Copy + PartialEq> Publications<T> {
    pub(super) fn new() -> Publications<T> {
        let never = Duration::ZERO;
        Publications { published: None, sample: None, repeats: 0, current_at: never, paid_at: never }
    }

    /// Records a sample that is taken `interval` after the previous one. Returns whether to publish it now.
    pub(super) fn is_due(&mut self, sample: T, now: Duration, interval: Duration, members: u32) -> bool {
        let is_repeat = self.sample.replace(sample) == Some(sample);
        self.repeats = if is_repeat { self.repeats.saturating_add(1) } else { 0 };
        // The first value is free, because it is a cost of joining and not of writing.
        let is_first = self.published.is_none();
        let is_due = match self.published == Some(sample) {
            true => false,
            false if is_first => true,
            false if self.must_wait(now, interval, members) => return false,
            false => {
                self.paid_at = self.paid_at.max(now) + COST_PER_MEMBER * members;
                true
            }
        };
        self.published = Some(sample);
        self.current_at = now;
        is_due
    }

    fn must_wait(&self, now: Duration, interval: Duration, members: u32) -> bool {
        let debt = self.paid_at.saturating_sub(now);
        let wait = (QUIET_PER_MEMBER * members).min(MAX_QUIET) + debt / DEBT_PER_QUIET;
        // The wait is rounded down to whole intervals, so a small cluster without debt does not wait at all.
        let is_quiet = interval * self.repeats.saturating_add(1) > wait;
        // A map that is never quiet must not show the same digest forever.
        let is_overdue = debt.is_zero() && now >= self.current_at + COST_PER_MEMBER * members;
        !is_quiet && !is_overdue
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Publications};

    const INTERVAL: Duration = Duration::from_millis(500);

    /// Returns the numbers of the samples that are published.
    fn published(members: u32, samples: u32, value: impl Fn(u32) -> u32) -> Vec<u32> {
        let mut publications = Publications::new();
        (0..samples).filter(|at| publications.is_due(value(*at), INTERVAL * *at, INTERVAL, members)).collect()
    }

    #[test]
    fn rate_of_publications_does_not_depend_on_the_rate_of_changes() {
        for members in [3, 12, 64, 240, 2000] {
            for samples_per_change in [1, 2, 5] {
                let seconds = 200 * members;
                let count = published(members, 2 * seconds, |at| at / samples_per_change).len();
                assert!((199..=260).contains(&count), "{count} with {members} and {samples_per_change}");
            }
        }
    }

    #[test]
    fn last_value_is_published_soon_after_a_long_load() {
        for (members, max_samples) in [(3, 1), (12, 1), (64, 5), (240, 11)] {
            for end in 1000..1500 {
                let last = *published(members, end + 100, |at| at.min(end)).last().unwrap();
                assert!((end..=end + max_samples).contains(&last), "{last} after {end} with {members}");
            }
        }
    }

    #[test]
    fn small_cluster_publishes_a_few_changes_at_once() {
        assert_eq!(published(3, 10, |at| at.min(5)), [0, 1, 2, 3, 4, 5]);
    }
}
