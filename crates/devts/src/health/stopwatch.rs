//! `Stopwatch`: times a running operation without the pauses of the whole process.
//!
//! A pause, such as that of a suspended virtual machine, says nothing about the disk or the user's code. The
//! owner checks the stopwatch periodically, so a long gap between two checks reveals a pause.

use std::time::Duration;

/// How a [`Stopwatch`] treats the gap between two checks.
#[derive(Clone, Copy, Debug)]
pub struct Pauses {
    /// A longer gap is a pause.
    pub longer_than: Duration,
    /// The time that a pause adds to the operation.
    pub count_as: Duration,
}

/// The time for which an operation has been seen running.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stopwatch {
    checked_at: Duration,
    elapsed: Duration,
}

impl Stopwatch {
    /// Starts to time an operation.
    pub fn start(now: Duration) -> Stopwatch {
        Stopwatch { checked_at: now, elapsed: Duration::ZERO }
    }

    /// Adds the time since the last check.
    pub fn check(&mut self, now: Duration, pauses: Pauses) {
        let gap = now.saturating_sub(std::mem::replace(&mut self.checked_at, now));
        self.elapsed += if gap > pauses.longer_than { pauses.count_as } else { gap };
    }

    /// Returns the time up to the last check.
    pub fn elapsed(&self) -> Duration {
        self.elapsed
    }

    /// Returns the time up to `now`, as if the process had been running since the last check.
    pub fn elapsed_at(&self, now: Duration) -> Duration {
        (self.elapsed + now).saturating_sub(self.checked_at)
    }
}
