//! Decides when work may start beside earlier work that is still waiting for the network or the disk.
//!
//! Waiting for the earlier work makes batches large, which is best while it is quick. On a slow link or disk
//! it would add half of that time to every call, so batches then start at short intervals.

use super::context::Cx;
use std::time::Duration;

/// Earlier work is waited for if it takes no longer than this.
const QUICK: Duration = Duration::from_millis(2);
/// About this many batches start in the time that a slow one takes.
const BATCHES: u32 = 16;
const MIN_GAP: Duration = Duration::from_millis(1);
const MAX_GAP: Duration = Duration::from_millis(25);

#[derive(Debug, Default)]
pub(super) struct Overlap {
    last_start: Duration,
    last_duration: Duration,
    /// The time of the last turn that was scheduled.
    scheduled_at: Duration,
}

impl Overlap {
    pub(super) fn on_started(&mut self, now: Duration) {
        self.last_start = now;
    }

    pub(super) fn on_completed(&mut self, duration: Duration) {
        self.last_duration = duration;
    }

    /// Returns whether the next batch may start. If not, a turn follows in which to ask again: that of the
    /// completion, a tick, or one that this schedules.
    pub(super) fn should_start(&mut self, cx: &Cx) -> bool {
        let now = cx.now();
        if self.last_duration <= QUICK {
            return now >= self.last_start + QUICK;
        }
        let due = self.last_start + (self.last_duration / BATCHES).clamp(MIN_GAP, MAX_GAP);
        if now < due && self.scheduled_at <= now {
            self.scheduled_at = due;
            cx.then(cx.sleep(due - now), |server, cx, ()| server.advance(cx));
        }
        now >= due
    }
}
