//! Whether a replica is far behind its peers, although it may be making progress, as on a slow link.
//!
//! The node times how long it takes to reach an index that a peer has reported, one index at a time.

use std::time::Duration;

/// A replica that is this far behind cannot serve a linearizable read before its timeout.
const MAX_LAG: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Lag {
    /// The index that is being timed, and when it was reported.
    target: Option<(u64, Duration)>,
    /// Whether the previous index took too long. Otherwise each new one would clear the verdict for a while.
    was_late: bool,
}

impl Lag {
    pub(crate) fn on_report(&mut self, index: u64, applied: u64, now: Duration) {
        if index > applied {
            self.target.get_or_insert((index, now));
        } else {
            *self = Lag::default();
        }
    }

    pub(crate) fn observe(&mut self, applied: u64, now: Duration) {
        if let Some((_, since)) = self.target.take_if(|(index, _)| *index <= applied) {
            self.was_late = now >= since + MAX_LAG;
        }
    }

    pub(crate) fn is_far_behind(&self, now: Duration) -> bool {
        self.was_late || self.target.is_some_and(|(_, since)| now >= since + MAX_LAG)
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Lag};

    #[test]
    fn verdict_lasts_until_an_index_is_reached_in_time() {
        let at = Duration::from_secs;
        let mut lag = Lag::default();
        lag.on_report(100, 0, at(0));
        assert!(!lag.is_far_behind(at(9)) && lag.is_far_behind(at(10)));
        lag.observe(100, at(15));
        lag.on_report(200, 100, at(16));
        assert!(lag.is_far_behind(at(16)));
        lag.observe(200, at(17));
        assert!(!lag.is_far_behind(at(17)));
    }
}
