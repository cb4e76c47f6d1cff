//! `StallWatch`: a timeout for work that may take any time, as long as it makes progress.

use std::time::Duration;

#[derive(Debug)]
pub struct StallWatch {
    timeout: Duration,
    deadline: Duration,
    /// The last value of a number that changes whenever the work makes progress.
    progress: u64,
}

impl StallWatch {
    pub fn start(timeout: Duration, progress: u64, now: Duration) -> StallWatch {
        StallWatch { timeout, deadline: now.saturating_add(timeout), progress }
    }

    /// Restarts the timeout if `progress` has changed.
    pub fn observe(&mut self, progress: u64, now: Duration) {
        if std::mem::replace(&mut self.progress, progress) != progress {
            self.restart(now);
        }
    }

    pub fn restart(&mut self, now: Duration) {
        self.deadline = now.saturating_add(self.timeout);
    }

    /// Excludes time that was spent on something else.
    pub fn postpone(&mut self, by: Duration) {
        self.deadline = self.deadline.saturating_add(by);
    }

    pub fn has_stalled(&self, now: Duration) -> bool {
        now >= self.deadline
    }
}

#[cfg(test)]
mod tests {
    use super::StallWatch;
    use std::time::Duration;

    #[test]
    fn only_a_change_of_the_progress_restarts_the_timeout() {
        let at = Duration::from_secs;
        let mut watch = StallWatch::start(at(10), 5, at(0));
        watch.observe(6, at(4));
        watch.observe(6, at(13));
        assert!(!watch.has_stalled(at(13)));
        assert!(watch.has_stalled(at(14)));
    }
}
