//! Keeps a node whose data directory is blank from starting with its initial state, unless the cluster record
//! permits that.
//!
//! Such a node stays a joiner: it runs no hook or handler, and is not ready. It continues its join once a
//! donor is ready, or once its kind has been requested. The permission is always taken from the record, so
//! all blank nodes of a kind get it, and none [waits for another](super::joiners) that is missing it.

use crate::dispatch::Dispatch;
use crate::message::record::Holding;
use crate::queues::command::Command;
use devts_proto::cluster_record::KindState;

impl Dispatch {
    /// Returns whether the node keeps its state on disk, and has neither found one there nor obtained one.
    pub(in crate::dispatch) fn is_blank(&self) -> bool {
        !self.joined && self.core.founding.holding() == Holding::Blank && self.core.log.is_some()
    }

    /// Returns whether the node has to wait instead of starting empty. If it may found its kind, this asks
    /// the driver to record that, which ends the wait.
    pub(super) fn must_not_start_empty(&self) -> bool {
        let is_permitted =
            matches!(self.core.kind_state(), Some(KindState::Requested | KindState::Restoring));
        let must_wait = self.is_blank() && !is_permitted;
        if must_wait && self.core.may_found() {
            self.core.command(Command::RequestKind);
        }
        must_wait
    }

    /// Returns whether a search for a snapshot has no prospect.
    pub(super) fn must_wait_for_data(&self) -> bool {
        self.transfer.candidates.ready_donors(&self.core.views.view()).next().is_none()
            && self.must_not_start_empty()
    }

    pub(super) fn wait_for_data(&mut self) {
        self.transfer.search = None;
        self.core.awaited.end();
        self.scheduler.drop_held_peer_events(); // those that would follow them are dropped during the wait
        self.core.founding.set_waiting(true);
    }

    /// Continues the join if the wait is over. A search whose donors all wait themselves is given up.
    pub(in crate::dispatch) async fn review_wait(&mut self) {
        if self.core.founding.is_waiting() && !self.must_wait_for_data() {
            self.core.founding.set_waiting(false);
            self.complete_from_members().await;
        } else if self.transfer.search.as_ref().is_some_and(|search| !search.has_restored())
            && self.must_wait_for_data()
        {
            self.wait_for_data();
        }
    }

    /// Lets the cluster record this node's kind, once the first state is durable. A crash before that leaves
    /// the permission in place.
    pub(in crate::dispatch) fn record_first_state(&self) {
        let Some(log) = self.core.log.clone().filter(|_| self.core.founding.holding() == Holding::Blank)
        else {
            return;
        };
        let core = self.core.clone();
        self.core.tasks.spawn(async move {
            if log.first_checkpoint().await {
                core.set_holding(Holding::Data);
            }
        });
    }
}
