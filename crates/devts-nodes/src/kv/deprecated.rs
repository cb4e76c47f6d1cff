//! Items that nothing uses any more, kept for programs that name them.

use crate::clock::Stamp;
use std::fmt;
use std::time::Duration;

/// A timestamp is too far ahead of a clock. No write is refused for that any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockTooFarAhead {
    /// How far the timestamp is ahead.
    pub ahead: Duration,
    /// The allowed difference.
    pub max_drift: Duration,
}

impl fmt::Display for ClockTooFarAhead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ahead, max_drift } = self;
        write!(f, "a write is {ahead:?} ahead of this node's clock, the limit is {max_drift:?}")
    }
}

impl std::error::Error for ClockTooFarAhead {}

/// Creates timestamps. Each is greater than all that it created or observed before.
#[deprecated = "`KvMap::stamp` returns the timestamp for a write"]
#[derive(Clone, Debug)]
pub struct Clock {
    last: Stamp,
    max_drift: Duration,
}

#[allow(deprecated, reason = "it goes with its type")]
impl Clock {
    /// Creates a clock that refuses timestamps more than `max_drift` ahead of the wall clock.
    pub fn new(max_drift: Duration) -> Clock {
        Clock { last: Stamp::default(), max_drift }
    }

    /// Creates the next timestamp. It grows even if the wall clock stands still or goes back.
    pub fn tick(&mut self, wall: Duration) -> Stamp {
        self.last = Stamp::at(wall).max(self.last.next());
        self.last
    }

    /// Takes a timestamp of another node into account: all later ones of this clock are greater.
    ///
    /// # Errors
    ///
    /// When it is too far ahead of the wall clock. It is ignored then.
    pub fn observe(&mut self, stamp: Stamp, wall: Duration) -> Result<(), ClockTooFarAhead> {
        let ahead = Duration::from_millis(stamp.millis()).saturating_sub(wall);
        if ahead > self.max_drift {
            return Err(ClockTooFarAhead { ahead, max_drift: self.max_drift });
        }
        self.last = self.last.max(stamp);
        Ok(())
    }
}

/// The map of a `Kv` node.
#[deprecated = "renamed to `KvMap`. The `Store` that a majority of nodes agrees on is `devts_nodes::store::Store`"]
pub type Store = super::map::KvMap;
