//! Random numbers and times from a range.

use devts::sim::host::Rng;
use std::ops::RangeInclusive;
use std::time::Duration;

pub(super) fn between(rng: &mut Rng, range: RangeInclusive<u32>) -> u32 {
    range.start() + rng.below(u64::from(range.end() - range.start() + 1)) as u32
}

pub(super) fn millis(rng: &mut Rng, range: RangeInclusive<u32>) -> Duration {
    Duration::from_millis(between(rng, range).into())
}

/// The time is not a whole number of seconds, so it can end at any point between two periodic checks.
pub(super) fn seconds(rng: &mut Rng, range: RangeInclusive<u32>) -> Duration {
    millis(rng, 1000 * range.start()..=1000 * range.end())
}
