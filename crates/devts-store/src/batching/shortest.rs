//! `Shortest`: the best recent time of an operation.

use std::time::Duration;

/// A duration is remembered for at least this long, and for less than twice as long.
const WINDOW: Duration = Duration::from_millis(250);

/// Waiting for a CPU prolongs some operations, whereas distance or a slow disk prolongs all of them. Judging
/// by the latest time would take a busy machine for a slow one, and load it with small batches.
#[derive(Debug, Default)]
pub(super) struct Shortest {
    shortest: Duration,
    /// The start of the current window, and the shortest duration in it.
    window: Option<(Duration, Duration)>,
}

impl Shortest {
    pub(super) fn add(&mut self, duration: Duration, now: Duration) {
        match &mut self.window {
            Some((start, in_window)) if now < *start + WINDOW => {
                *in_window = duration.min(*in_window);
                self.shortest = duration.min(self.shortest);
            }
            window => {
                let previous = window.replace((now, duration)).filter(|(start, _)| now < *start + 2 * WINDOW);
                self.shortest = previous.map_or(duration, |(_, in_previous)| duration.min(in_previous));
            }
        }
    }

    /// Returns zero before the first operation.
    pub(super) fn get(&self) -> Duration {
        self.shortest
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Shortest};

    #[test]
    fn quick_time_is_forgotten_after_one_to_two_windows() {
        let mut shortest = Shortest::default();
        let after = [(0, 9), (100, 1), (200, 8), (300, 7), (600, 8), (2000, 9)].map(|(now, took)| {
            shortest.add(Duration::from_millis(took), Duration::from_millis(now));
            shortest.get().as_millis()
        });
        assert_eq!(after, [9, 1, 1, 1, 7, 9]);
    }
}
