//! `Tally`: counts how often a limit was reached, without flooding the log.

use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

#[derive(Default)]
pub(crate) struct Tally(AtomicU64);

impl Tally {
    /// Logs the first case, and then whenever the count has doubled.
    pub(crate) fn count(&self, what: impl Display) {
        let count = self.0.fetch_add(1, Relaxed) + 1;
        if count.is_power_of_two() {
            log::warn!("{what} ({count} so far)");
        }
    }
}
