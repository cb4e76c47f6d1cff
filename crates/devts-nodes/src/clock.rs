//! Timestamps of writes: the wall clock's time, and a counter that tells writes of one millisecond apart.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

const COUNTER_BITS: u32 = 16;
/// Later wall times count as this one (year 6429), which leaves half the range for carries of the counter.
const MILLIS_MAX: u128 = 1 << 47;

/// A timestamp. Later timestamps are greater.
///
/// It has 48 bits for the milliseconds since the Unix epoch, and a 16-bit counter for writes within one millisecond.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Stamp(u64);

impl Stamp {
    /// The first timestamp of this wall time.
    pub fn at(wall: Duration) -> Stamp {
        let millis = wall.as_millis().min(MILLIS_MAX) as u64;
        Stamp(millis << COUNTER_BITS)
    }

    /// Milliseconds since the Unix epoch.
    pub fn millis(self) -> u64 {
        self.0 >> COUNTER_BITS
    }

    /// The number of this timestamp within its millisecond, from 0.
    pub fn counter(self) -> u16 {
        self.0 as u16
    }

    /// The timestamp as one number, which sorts the same way.
    pub fn get(self) -> u64 {
        self.0
    }

    /// The timestamp with this number.
    pub(crate) fn of(number: u64) -> Stamp {
        Stamp(number)
    }

    /// The next timestamp. A full counter carries into the milliseconds.
    pub(crate) fn next(self) -> Stamp {
        Stamp(self.0.saturating_add(1))
    }
}

impl fmt::Debug for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.millis(), self.counter())
    }
}

/// The date and time in UTC.
impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&devts::toolkit::format_utc(Duration::from_millis(self.millis())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_counter_goes_on_in_the_next_millisecond() {
        let last = Stamp(Stamp::at(Duration::from_millis(5)).get() + u64::from(u16::MAX));
        assert_eq!((last.millis(), last.counter()), (5, u16::MAX));
        assert_eq!(last.next(), Stamp::at(Duration::from_millis(6)));
    }

    #[test]
    fn an_absurd_wall_clock_leaves_room_for_later_timestamps() {
        let absurd = Stamp::at(Duration::MAX);
        assert!(absurd.next() > absurd);
    }
}
