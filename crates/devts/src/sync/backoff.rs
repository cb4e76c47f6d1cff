//! Exponential backoff between the attempts of an operation.

use std::time::Duration;

/// The delays between retries, which double from `first` up to `max`.
///
/// It only computes delays. Wait for them with [`Cluster::sleep`](crate::Cluster::sleep), which works on
/// every runtime and in the simulator.
///
/// # Examples
///
/// ```
/// use devts::toolkit::Backoff;
/// use std::time::Duration;
///
/// # async fn connect() -> std::io::Result<()> { Ok(()) }
/// async fn connect_eventually(cluster: &devts::Cluster) {
///     let mut backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(5));
///     while connect().await.is_err() {
///         cluster.sleep(backoff.next_delay()).await;
///     }
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Creates a backoff whose first delay is `first`, and whose delays never exceed `max`.
    ///
    /// A `first` of zero retries once without a delay, and continues with 1 ms.
    pub const fn new(first: Duration, max: Duration) -> Backoff {
        Backoff { first, max, next: first }
    }

    /// Returns the delay before the next attempt, and doubles the one after it.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.next.min(self.max);
        self.next = if delay.is_zero() { Duration::from_millis(1) } else { delay.saturating_mul(2) };
        delay
    }

    /// Starts again with the first delay. Call it after an attempt has succeeded.
    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use super::Backoff;
    use std::time::Duration;

    fn delays(backoff: &mut Backoff) -> [u128; 5] {
        [(); 5].map(|()| backoff.next_delay().as_millis())
    }

    #[test]
    fn delays_double_up_to_the_maximum_and_restart_after_reset() {
        let mut backoff = Backoff::new(Duration::from_millis(3), Duration::from_millis(20));
        assert_eq!(delays(&mut backoff), [3, 6, 12, 20, 20]);
        backoff.reset();
        assert_eq!(delays(&mut backoff), [3, 6, 12, 20, 20]);
    }

    #[test]
    fn first_delay_of_zero_does_not_cause_a_busy_loop() {
        assert_eq!(delays(&mut Backoff::new(Duration::ZERO, Duration::from_millis(5))), [0, 1, 2, 4, 5]);
    }

    #[test]
    fn delays_do_not_overflow() {
        let mut backoff = Backoff::new(Duration::MAX, Duration::MAX);
        assert_eq!(delays(&mut backoff), [Duration::MAX.as_millis(); 5]);
    }
}
