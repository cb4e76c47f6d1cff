//! Tracks how far dispatch has got with its shutdown. `Item::Stop` can be requeued many times, so
//! [`StopProgress`] ensures that the draining ends, and that the `stopping` hook runs only once.

use std::time::Duration;

/// A handler can keep sending messages to its own node forever. During shutdown, such messages are drained in
/// rounds, and are refused after `ROUNDS` rounds or `stop_timeout / PART`, whichever comes first.
const ROUNDS: u32 = 64;
const PART: u32 = 8;

#[derive(Debug, Default)]
pub(in crate::dispatch) struct StopProgress {
    rounds: u32,
    /// The deadline of the draining. `None` until the first `Item::Stop`.
    until: Option<Duration>,
    has_run_last_hook: bool,
}

impl StopProgress {
    /// Returns whether the first `Item::Stop` has arrived.
    pub(in crate::dispatch) fn has_begun(&self) -> bool {
        self.until.is_some()
    }

    /// Starts a round of draining. Returns whether it is the last one, or `None` if no rounds are left.
    pub(super) fn next_round(&mut self, now: Duration, stop_timeout: Duration) -> Option<bool> {
        let until = *self.until.get_or_insert(now + stop_timeout / PART);
        if self.rounds >= ROUNDS {
            return None;
        }
        self.rounds = if now >= until { ROUNDS } else { self.rounds + 1 };
        Some(self.rounds == ROUNDS)
    }

    /// Returns whether the caller has to run the `stopping` hook, which is so only on the first call.
    pub(super) fn claim_last_hook(&mut self) -> bool {
        !std::mem::replace(&mut self.has_run_last_hook, true)
    }
}
