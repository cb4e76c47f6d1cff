//! The engine's time type. The driver owns the clock and passes the current time to the engine.

use core::fmt;
use core::ops::{Add, Sub};
use core::time::Duration;

/// A monotonic timestamp, in nanoseconds since an epoch that the driver chooses. It is unrelated to the wall
/// clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Instant(u64);

impl Instant {
    /// The epoch.
    pub const ZERO: Instant = Instant(0);
    /// A time later than any deadline, meaning that no timer is set.
    pub const NEVER: Instant = Instant(u64::MAX);

    /// Returns the instant `since` after the epoch. Saturates after 584 years.
    pub fn from_origin(since: Duration) -> Instant {
        Instant(u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
    }

    /// Returns the time elapsed since the epoch.
    pub fn since_origin(self) -> Duration {
        Duration::from_nanos(self.0)
    }

    /// Rounds up to a multiple of `step` since the epoch.
    pub fn round_up(self, step: Duration) -> Instant {
        let step = u64::try_from(step.as_nanos()).unwrap_or(u64::MAX).max(1);
        Instant(self.0.checked_next_multiple_of(step).unwrap_or(u64::MAX))
    }

    /// Returns `self + times * by`, saturating on overflow.
    pub fn plus(self, times: u32, by: Duration) -> Instant {
        let by = u64::try_from(by.as_nanos()).unwrap_or(u64::MAX);
        Instant(self.0.saturating_add(by.saturating_mul(times.into())))
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later than `self`.
    pub fn since(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    fn add(self, by: Duration) -> Instant {
        self.plus(1, by)
    }
}

impl Sub<Duration> for Instant {
    type Output = Instant;

    fn sub(self, by: Duration) -> Instant {
        Instant(self.0.saturating_sub(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl fmt::Debug for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Instant::NEVER { f.write_str("never") } else { write!(f, "{:?}", self.since_origin()) }
    }
}
