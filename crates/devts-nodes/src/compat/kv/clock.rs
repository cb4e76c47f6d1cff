//! A hybrid logical clock and its error. `Kv` uses neither, but both are public.

use devts_store::Stamp;
use devts_store::internal::stamp::RawStamp;
use std::fmt;
use std::time::Duration;

/// A timestamp is too far ahead of the local clock. [`Kv`](crate::Kv) never returns this error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockTooFarAhead {
    /// How far the timestamp is ahead.
    pub ahead: Duration,
    /// The maximum allowed drift.
    pub max_drift: Duration,
}

impl fmt::Display for ClockTooFarAhead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ahead, max_drift } = self;
        write!(f, "a write is {ahead:?} ahead of this node's clock, the limit is {max_drift:?}")
    }
}

impl std::error::Error for ClockTooFarAhead {}

/// A hybrid logical clock. Each timestamp is greater than all that the clock has created or observed before.
#[deprecated = "`KvMap::stamp` returns the timestamp for a write"]
#[derive(Clone, Debug)]
pub struct Clock {
    last: Stamp,
    max_drift: Duration,
}

#[allow(deprecated, reason = "this is the impl block of the deprecated type")]
impl Clock {
    /// Creates a clock that rejects timestamps more than `max_drift` ahead of the wall clock.
    pub fn new(max_drift: Duration) -> Clock {
        Clock { last: Stamp::default(), max_drift }
    }

    /// Returns the next timestamp. Timestamps increase even if the wall clock stands still or goes backwards.
    pub fn tick(&mut self, wall: Duration) -> Stamp {
        self.last = Stamp::at(wall).max(self.last.next());
        self.last
    }

    /// Advances the clock past a timestamp from another node.
    ///
    /// # Errors
    ///
    /// Fails if the timestamp is more than `max_drift` ahead of the wall clock. The clock is unchanged in
    /// that case.
    pub fn observe(&mut self, stamp: Stamp, wall: Duration) -> Result<(), ClockTooFarAhead> {
        let ahead = Duration::from_millis(stamp.millis()).saturating_sub(wall);
        if ahead > self.max_drift {
            return Err(ClockTooFarAhead { ahead, max_drift: self.max_drift });
        }
        self.last = self.last.max(stamp);
        Ok(())
    }
}
