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
/// How many samples in a row must show a high delay. A queue delays all of them, whereas a busy machine
/// delays only some, and a smaller window would then lose messages without helping other calls.
const HIGH_SAMPLES: u32 = 6;

#[derive(Debug)]
pub(super) struct Window {
    bytes: usize,
    shortest_round_trip: Duration,
    high_samples: u32,
}

impl Default for Window {
    fn default() -> Window {
        Window { bytes: INITIAL_BYTES, shortest_round_trip: Duration::MAX, high_samples: 0 }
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
        self.high_samples = if delay > HIGH_DELAY { self.high_samples.saturating_add(1) } else { 0 };
        let has_queue = self.high_samples >= HIGH_SAMPLES;
        if has_queue && self.bytes == MIN_BYTES {
            // The window cannot be the cause, so the path itself has become slower.
            self.shortest_round_trip = round_trip;
        } else if has_queue {
            self.bytes = (self.bytes - self.bytes / 8).max(MIN_BYTES);
        } else if delay < LOW_DELAY && is_full {
            self.bytes = (self.bytes + self.bytes / 4).min(MAX_BYTES);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, INITIAL_BYTES, MIN_BYTES, Window};

    fn size_after(round_trips: impl IntoIterator<Item = u64>) -> usize {
        let mut window = Window::default();
        round_trips.into_iter().for_each(|millis| window.adapt(Duration::from_millis(millis), true));
        window.size()
    }

    #[test]
    fn window_shrinks_for_a_lasting_delay_but_not_for_a_noisy_one() {
        assert_eq!(size_after([1].into_iter().chain([100; 12])), MIN_BYTES);
        assert!(size_after([1, 100, 100, 100].repeat(5)) > INITIAL_BYTES);
    }

    #[test]
    fn window_recovers_after_the_path_has_become_longer() {
        assert!(size_after([1].into_iter().chain([100; 30])) > INITIAL_BYTES);
    }
}
