//! Limits the size of the calls in flight to what the disks and links can carry in time.
//!
//! A call is still sent when a quarter of its timeout is left, so those ahead of it must take less than that.

use std::time::Duration;

/// A leader takes no more than this either.
const MAX: usize = 8 << 20;
/// Below this size, a long latency has another cause, such as the distance or a slow command.
const MIN: usize = 512 << 10;
/// The default timeout. A longer one earns no more, because the calls of all nodes wait for the same disks.
const MAX_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub(crate) struct ByteLimit(usize);

/// A call that was sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Flight {
    pub(crate) sent_at: Duration,
    /// The size of all calls in flight at that time.
    pub(crate) bytes: usize,
    pub(crate) timeout: Duration,
}

impl Default for ByteLimit {
    fn default() -> ByteLimit {
        ByteLimit(MAX)
    }
}

impl ByteLimit {
    pub(crate) fn get(self) -> usize {
        self.0
    }

    /// Takes a call that has ended. One that was in time never lowers the limit, because it may have been
    /// alone.
    pub(crate) fn on_end(&mut self, flight: Flight, now: Duration) {
        let aim = flight.timeout.min(MAX_TIMEOUT) / 6; // a margin below that quarter
        let latency = now.saturating_sub(flight.sent_at);
        let fitting = (flight.bytes as f64 * aim.div_duration_f64(latency)) as usize;
        let least = if latency > aim && flight.bytes > MIN { MIN } else { self.0 };
        self.0 = fitting.clamp(least, MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::{ByteLimit, Duration, Flight, MAX};

    #[test]
    fn limit_follows_the_throughput_and_ignores_small_calls() {
        let mut limit = ByteLimit::default();
        let mut after = |bytes, millis| {
            let flight = Flight { sent_at: Duration::ZERO, bytes, timeout: Duration::from_secs(6) };
            limit.on_end(flight, Duration::from_millis(millis));
            limit.get()
        };
        assert_eq!([after(100, 1), after(100, 5000)], [MAX, MAX]);
        assert_eq!([after(MAX, 4000), after(100, 1), after(MAX / 4, 500)], [MAX / 4, MAX / 4, MAX / 2]);
    }
}
