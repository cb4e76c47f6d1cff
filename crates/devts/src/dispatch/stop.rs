//! Graceful shutdown of dispatch: handles the queued messages, runs the `stopping` hook and takes a final
//! checkpoint.

use super::Dispatch;
use crate::node_core::Cause;
use crate::queues::mailbox::Item;
use std::time::Duration;

/// A handler can keep sending messages to its own node forever. During shutdown, such messages are drained in
/// rounds, and are refused after `ROUNDS` rounds or `stop_timeout / PART`, whichever comes first.
const ROUNDS: u32 = 64;
const PART: u32 = 8;

/// Limits the draining of self-addressed messages after the first `Item::Stop`.
#[derive(Debug, Default)]
pub(super) struct DrainLimit {
    rounds: u32,
    until: Option<Duration>,
}

impl DrainLimit {
    /// Starts a round. Returns whether it is the last one, or `None` if no rounds are left.
    fn next(&mut self, now: Duration, stop_timeout: Duration) -> Option<bool> {
        let until = *self.until.get_or_insert(now + stop_timeout / PART);
        if self.rounds >= ROUNDS {
            return None;
        }
        self.rounds = if now >= until { ROUNDS } else { self.rounds + 1 };
        Some(self.rounds == ROUNDS)
    }
}

impl Dispatch {
    /// Cancels anything that would delay the shutdown: requests from this node to itself, and the wait for a
    /// snapshot.
    pub(super) async fn prepare_stop(&mut self) {
        self.core.outbox().refuse_own_requests();
        if self.joined {
            self.give_up_transfer().await;
        } else {
            self.ended.get_or_insert(Cause::Requested);
        }
    }

    /// Runs the `stopping` hook and takes a final checkpoint.
    ///
    /// If messages from this node to itself are still queued, including any that the hook emits, `Item::Stop`
    /// is requeued behind them so that they are handled first.
    pub(super) async fn stop(&mut self) {
        self.stopping = true;
        let last = self.drain_limit.next(self.core.runtime.now(), self.core.leave_timeouts().flush);
        if last.is_some_and(|is_last| self.core.outbox().refuse_own(is_last)) {
            self.core.mailbox.push(Item::Stop);
            return;
        }
        if self.joined && self.give_up_transfer().await {
            self.core.mailbox.push(Item::Stop); // behind the turns that were held back
            return;
        }
        if self.joined {
            if !std::mem::replace(&mut self.has_run_last_hook, true) {
                self.turn(None, "Node::stopping", |node| node.stopping()).await;
                if self.ended.is_none() && self.core.outbox().refuse_own(true) {
                    self.core.mailbox.push(Item::Stop);
                    return;
                }
            }
            self.checkpoint();
        }
        self.ended.get_or_insert(Cause::Requested);
    }
}
