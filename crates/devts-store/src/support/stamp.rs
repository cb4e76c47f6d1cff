//! Timestamps of writes: wall-clock milliseconds, and a logical counter that orders writes within one
//! millisecond.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

const COUNTER_BITS: u32 = 16;
/// Wall times are clamped to this value (the year 6429), which leaves half of the range for the counter to
/// carry into.
const MILLIS_MAX: u128 = 1 << 47;

/// A timestamp. Later timestamps are greater.
///
/// It has 48 bits for the milliseconds since the Unix epoch, and a 16-bit counter for writes within one
/// millisecond.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Stamp(u64);

impl Stamp {
    /// Returns the first timestamp of the given wall-clock time since the Unix epoch.
    pub fn at(wall: Duration) -> Stamp {
        let millis = wall.as_millis().min(MILLIS_MAX) as u64;
        Stamp(millis << COUNTER_BITS)
    }

    /// Returns the milliseconds since the Unix epoch.
    pub fn millis(self) -> u64 {
        self.0 >> COUNTER_BITS
    }

    /// Returns the logical counter, which starts at 0 in each millisecond.
    pub fn counter(self) -> u16 {
        self.0 as u16
    }

    /// Returns the timestamp as a single integer with the same ordering.
    pub fn get(self) -> u64 {
        self.0
    }
}

/// Treats a [`Stamp`] as a number. This is a trait so that its methods stay out of the public API.
pub trait RawStamp {
    /// Creates a timestamp from the result of [`Stamp::get`].
    fn from_raw(number: u64) -> Self;

    /// Returns the next timestamp. If the counter overflows, it carries into the milliseconds.
    fn next(self) -> Self;

    /// Returns the timestamp whose [`RawStamp::next`] is this one.
    fn previous(self) -> Self;
}

impl RawStamp for Stamp {
    fn from_raw(number: u64) -> Stamp {
        Stamp(number)
    }

    fn next(self) -> Stamp {
        Stamp(self.0.saturating_add(1))
    }

    fn previous(self) -> Stamp {
        Stamp(self.0.saturating_sub(1))
    }
}

impl fmt::Debug for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.millis(), self.counter())
    }
}

/// Formats the timestamp as a date and time in UTC.
impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&devts::__private::format_utc(Duration::from_millis(self.millis())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counter_overflow_carries_into_the_milliseconds() {
        let last = Stamp(Stamp::at(Duration::from_millis(5)).get() + u64::from(u16::MAX));
        assert_eq!((last.millis(), last.counter()), (5, u16::MAX));
        assert_eq!(last.next(), Stamp::at(Duration::from_millis(6)));
    }

    #[test]
    fn maximum_wall_time_still_allows_later_timestamps() {
        let absurd = Stamp::at(Duration::MAX);
        assert!(absurd.next() > absurd);
    }
}
