//! Polls a condition until it holds or a deadline passes.

use crate::{Error, Result};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The default timeout of every wait. Only a test that hangs reaches it, even on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(180);

/// The polling interval doubles from one millisecond up to this limit, so that a short wait returns promptly
/// and a long one uses little CPU time.
const MAX_INTERVAL: Duration = Duration::from_millis(20);

/// Polls `condition` until it holds. After [`TIMEOUT`], fails with "timed out waiting for `what`".
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) -> Result {
    wait_for(what, || condition().then_some(()))
}

/// Like [`wait_until`], but returns the first value of `attempt`.
pub fn wait_for<T>(what: &str, attempt: impl FnMut() -> Option<T>) -> Result<T> {
    wait_within(TIMEOUT, what, attempt)
}

/// Like [`wait_for`], with another timeout.
pub fn wait_within<T>(timeout: Duration, what: &str, mut attempt: impl FnMut() -> Option<T>) -> Result<T> {
    let start = Instant::now();
    let mut interval = Duration::from_millis(1);
    loop {
        if let Some(value) = attempt() {
            return Ok(value);
        }
        if start.elapsed() >= timeout {
            return Err(Error(format!("timed out after {timeout:?} waiting for {what}")));
        }
        sleep(interval);
        interval = MAX_INTERVAL.min(2 * interval);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_returns_the_first_value() {
        let mut attempts = [None, None, Some(7), Some(8)].into_iter();
        assert_eq!(wait_for("a value", || attempts.next().unwrap()).unwrap(), 7);
    }

    #[test]
    fn timeout_names_the_condition() {
        let error = wait_within(Duration::from_millis(5), "a leader", || None::<()>).unwrap_err();
        assert_eq!(error.to_string(), "timed out after 5ms waiting for a leader");
    }
}
