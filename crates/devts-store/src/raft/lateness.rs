//! Measures how late the node's ticks run, so that its timeouts grow on an overloaded machine.
//!
//! A message there waits for the scheduler in each task that it passes. With fixed timeouts, every election
//! would time out before its votes arrive, and the next one would depose its winner.

use std::time::Duration;

/// The interval between two ticks of a node.
pub(crate) const TICK: Duration = Duration::from_millis(50);
/// The upper bound for the lateness of one tick.
const MAX_LATENESS: Duration = Duration::from_millis(500);
/// The estimated scheduling delay of a round trip, as a multiple of the lateness of one tick.
const WAITS_PER_ROUND_TRIP: u32 = 4;

#[derive(Debug, Default)]
pub(crate) struct Lateness {
    last_tick: Option<Duration>,
    last: Duration,
    average: Duration,
}

impl Lateness {
    pub(crate) fn on_tick(&mut self, now: Duration) {
        let gap = self.last_tick.replace(now).map_or(Duration::ZERO, |last_tick| now - last_tick);
        let lateness = gap.saturating_sub(TICK).min(MAX_LATENESS);
        // A single late tick is a pause or a long turn, after which the node runs at full speed again.
        let sustained = lateness.min(std::mem::replace(&mut self.last, lateness));
        self.average = (self.average * 7 + sustained) / 8;
    }

    /// Returns the time that the load adds to a round trip, if the peer is as busy as this node.
    pub(crate) fn per_round_trip(&self) -> Duration {
        self.average * WAITS_PER_ROUND_TRIP
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Lateness, TICK};

    fn after(gaps: impl IntoIterator<Item = Duration>) -> Duration {
        let mut lateness = Lateness::default();
        let mut now = Duration::ZERO;
        for gap in gaps {
            now += gap;
            lateness.on_tick(now);
        }
        lateness.per_round_trip()
    }

    #[test]
    fn only_sustained_lateness_counts_and_it_fades() {
        assert_eq!(after([TICK, TICK, 1000 * TICK, TICK]), Duration::ZERO);
        assert_eq!(after([6 * TICK; 100]).as_millis(), 999);
        assert_eq!(after([[6 * TICK; 100], [TICK; 100]].concat()).as_millis(), 0);
    }
}
