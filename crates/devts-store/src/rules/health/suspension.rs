//! How long a verdict outlasts its cause.

use std::time::Duration;

/// A suspension is a relapse if it begins within this time after the end of the previous one.
const MEMORY: Duration = Duration::from_secs(600);
const MAX_DOUBLINGS: u32 = 5;

/// Keeps a node from flapping: each relapse doubles the time for which it has to be well.
#[derive(Debug, Default)]
pub(super) struct Suspension {
    until: Option<Duration>,
    length: Duration,
    relapses: u32,
}

impl Suspension {
    /// Begins a suspension, or prolongs the present one.
    pub(super) fn impose(&mut self, first_length: Duration, now: Duration) {
        if !self.is_active(now) {
            let is_relapse = self.until.is_some_and(|until| now < until + MEMORY);
            self.relapses = if is_relapse { MAX_DOUBLINGS.min(self.relapses + 1) } else { 0 };
            self.length = first_length * (1 << self.relapses);
        }
        self.until = Some(now + self.length);
    }

    pub(super) fn is_active(&self, now: Duration) -> bool {
        self.until.is_some_and(|until| now < until)
    }
}
