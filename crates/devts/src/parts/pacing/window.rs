//! [`Window`], the amount of unacknowledged events that uses a link fully without queueing much on it.
//!
//! As in delay-based congestion control, the part of a round trip that exceeds the shortest one is taken to
//! be time spent in queues. That is also the time for which the part delays the node's other calls.

use std::time::Duration;

const MIN_BYTES: usize = 64 << 10;
const INITIAL_BYTES: usize = 128 << 10;
const MAX_BYTES: usize = 4 << 20;
/// The queueing delay below which a full window grows.
const LOW_DELAY: Duration = Duration::from_millis(15);
/// The queueing delay above which the window shrinks.
const HIGH_DELAY: Duration = Duration::from_millis(30);

#[derive(Debug)]
pub(super) struct Window {
    bytes: usize,
    shortest_round_trip: Duration,
}

impl Default for Window {
    fn default() -> Window {
        Window { bytes: INITIAL_BYTES, shortest_round_trip: Duration::MAX }
    }
}

impl Window {
    pub(super) fn size(&self) -> usize {
        self.bytes
    }

    /// Takes a sample, of which there are about four per round trip. `is_full` says whether events are
    /// waiting for the window.
    pub(super) fn adapt(&mut self, round_trip: Duration, is_full: bool) {
        self.shortest_round_trip = self.shortest_round_trip.min(round_trip);
        let delay = round_trip - self.shortest_round_trip;
        if delay > HIGH_DELAY && self.bytes == MIN_BYTES {
            // The window cannot be the cause, so the path itself has become slower.
            self.shortest_round_trip = round_trip;
        } else if delay > HIGH_DELAY {
            self.bytes = (self.bytes - self.bytes / 8).max(MIN_BYTES);
        } else if delay < LOW_DELAY && is_full {
            self.bytes = (self.bytes + self.bytes / 4).min(MAX_BYTES);
        }
    }
}
