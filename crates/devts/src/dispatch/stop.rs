//! The end of a node in order: its last turns, its last hook and its last state.

use super::Dispatch;
use crate::node_core::Cause;
use crate::queues::mailbox::Item;
use std::time::Duration;

/// Handlers may always send something to their own node. So that the node ends, it refuses such messages after this many rounds, each with those
/// of the last one, and after this part of `stop_timeout`.
const ROUNDS: u32 = 64;
const PART: u32 = 8;

/// What handlers still send to their own node after the first `Item::Stop`.
#[derive(Debug, Default)]
pub(super) struct LastMessages {
    rounds: u32,
    until: Option<Duration>,
}

impl LastMessages {
    /// Begins a round. Returns whether it is the last one, or `None` after that.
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
    /// Ends what would delay a stop: requests of this node to itself, and the wait for a snapshot.
    pub(super) async fn prepare_stop(&mut self) {
        self.core.outbox().refuse_own_requests();
        if self.joined {
            self.announce_availability(false);
            self.give_up_transfer().await;
        } else {
            self.ended.get_or_insert(Cause::Requested);
        }
    }

    /// Runs the `stopping` hook, and stores the state. While messages of this node to itself are still queued, or the hook has emitted events to
    /// itself too, another `Item::Stop` follows them.
    pub(super) async fn stop(&mut self) {
        self.stopping = true;
        let last = self.own_messages.next(self.core.runtime.now(), self.core.config.stop_timeout);
        if last.is_some_and(|is_last| self.core.outbox().refuse_own(is_last)) {
            self.core.mailbox.push(Item::Stop);
            return;
        }
        if self.joined && self.give_up_transfer().await {
            self.core.mailbox.push(Item::Stop); // after the turns that waited for the state
            return;
        }
        if self.joined {
            if !std::mem::replace(&mut self.has_run_last_hook, true) {
                self.turn(None, "hook `stopping`", |node| node.stopping()).await;
                if self.ended.is_none() && self.core.outbox().refuse_own(true) {
                    self.core.mailbox.push(Item::Stop);
                    return;
                }
            }
            self.replace_log();
        }
        self.ended.get_or_insert(Cause::Requested);
    }
}
