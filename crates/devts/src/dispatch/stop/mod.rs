//! Graceful shutdown of dispatch: handles the queued messages, runs the `stopping` hook and takes a final
//! checkpoint.

mod progress;

pub(super) use progress::StopProgress;

use super::Dispatch;
use crate::node_core::Cause;
use crate::queues::mailbox::Item;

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
        let last = self.stop_progress.next_round(self.core.runtime.now(), self.core.leave_timeouts().flush);
        if last.is_some_and(|is_last| self.core.outbox().refuse_own(is_last)) {
            self.core.mailbox.push(Item::Stop);
            return;
        }
        if self.joined && self.give_up_transfer().await {
            self.core.mailbox.push(Item::Stop); // behind the turns that were held back
            return;
        }
        if self.joined {
            if self.stop_progress.claim_last_hook() {
                self.take_baseline();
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
