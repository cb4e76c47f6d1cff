//! A clock for deadlines that stands still during an outage. Either kind of machine can keep it in its state.

use devts_store::At;
use std::time::Duration;

/// While any deadline exists, the leader submits a tick at this interval.
pub(crate) const TICK: Duration = Duration::from_millis(500);
/// A longer gap between two ticks therefore is an outage. Other commands cannot show one, because those that
/// wait for its end carry times from within it.
const OUTAGE: Duration = Duration::from_secs(2);
/// Nothing expires for this long after an outage, so that clients have time to reconnect and renew.
const GRACE: Duration = Duration::from_secs(5);

#[derive(Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Clock {
    last_command: Duration,
    last_tick: Duration,
    now: Duration,
    grace_ends: Duration,
}

impl Clock {
    /// `apply` calls this before each command. Without deadlines, a gap only means that the store was idle.
    pub(crate) fn advance(&mut self, at: &At, is_tick: bool, has_deadlines: bool) {
        let gap = at.time() - std::mem::replace(&mut self.last_command, at.time());
        if at.time() - self.last_tick <= OUTAGE {
            self.now += gap;
        } else if has_deadlines {
            self.grace_ends = self.now + GRACE;
        }
        if is_tick || !has_deadlines {
            self.last_tick = at.time();
        }
    }

    /// Returns a deadline in milliseconds.
    pub(crate) fn deadline(&self, ttl_seconds: u32) -> u64 {
        self.now.as_millis() as u64 + 1000 * u64::from(ttl_seconds)
    }

    pub(crate) fn is_due(&self, deadline: u64) -> bool {
        self.now >= self.grace_ends.max(Duration::from_millis(deadline))
    }
}

#[test]
fn consecutive_outages_do_not_add_up_their_grace() {
    let mut clock = Clock::default();
    let deadline = clock.deadline(1);
    let is_due_at = |seconds| {
        clock.advance(&At::new(seconds, Duration::from_secs(seconds)), true, true);
        clock.is_due(deadline)
    };
    assert_eq!([100, 200, 300, 302, 304, 305].map(is_due_at), [false, false, false, false, false, true]);
}
