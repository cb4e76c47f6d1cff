//! Decides when to wait for more commands before the next batch is sent.
//!
//! A batch costs an fsync on every voter and several messages, which is as much as dozens of small commands.
//! Sending each command at once would split the callers into many small batches. So while commits are quick,
//! a small batch waits for the previous one, and for the next commands of the callers that it has woken.
//! Slow commits are overlapped instead, because waiting for one would add noticeably to the latency.

use std::time::Duration;

/// The maximum commit latency at which a small batch waits for the previous one.
const QUICK: Duration = Duration::from_millis(5);
/// The size of the waiting requests at which a batch is large enough to be sent at once.
const ENOUGH_BYTES: usize = 128 << 10;

#[derive(Default)]
pub(super) struct Gathering {
    /// The number of replies in the current turn, and when the command of the last one was sent.
    replies: usize,
    sent_at: Duration,
    is_slow: bool,
    /// Set while the callers that have received replies have not run yet.
    awaits_callers: bool,
}

impl Gathering {
    pub(super) fn on_reply(&mut self, sent_at: Duration) {
        self.replies += 1;
        self.sent_at = sent_at;
    }

    /// Ends a turn. Returns whether the node must yield to the callers that it has woken, and then call
    /// [`on_callers_ran`](Gathering::on_callers_ran). A lone caller is its own batch, and needs no such turn.
    pub(super) fn end_turn(&mut self, has_waiting: bool, now: impl FnOnce() -> Duration) -> bool {
        let replies = std::mem::take(&mut self.replies);
        if replies == 0 {
            return false;
        }
        self.is_slow = now().saturating_sub(self.sent_at) > QUICK;
        (replies > 1 || has_waiting) && !std::mem::replace(&mut self.awaits_callers, true)
    }

    pub(super) fn on_callers_ran(&mut self) {
        self.awaits_callers = false;
    }

    /// `has_unapplied` says that earlier commands of this node are still being committed.
    pub(super) fn should_wait(&self, has_unapplied: bool, waiting_bytes: impl FnOnce() -> usize) -> bool {
        let expects_more = self.replies > 0 || self.awaits_callers || has_unapplied && !self.is_slow;
        expects_more && waiting_bytes() < ENOUGH_BYTES
    }
}
