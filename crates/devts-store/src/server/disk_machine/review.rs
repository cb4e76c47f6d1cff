//! The part of a tick that concerns a disk machine.

use crate::server::Server;
use crate::server::context::Cx;
use std::time::Duration;

/// The interval at which a node repeats a request that its machine depends on.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);

impl Server {
    pub(in crate::server) fn review_disk_machine(&mut self, cx: &mut Cx) {
        if !self.machine_type.is_on_disk() {
            return;
        }
        self.worker.waiters.retain(|_, waiters| {
            waiters.retain(|waiter| !waiter.is_canceled());
            !waiters.is_empty()
        });
        self.protect_foreign_files(cx);
        self.log_progress(cx);
        if cx.now() >= self.worker.next_requests {
            self.worker.next_requests = cx.now() + REQUEST_INTERVAL;
            self.worker.request_rounds += 1;
            self.send_requests(cx);
        }
    }

    /// Only one peer should act on a request, and not every peer can, so they are asked in turn.
    fn send_requests(&self, cx: &Cx) {
        let peers: Vec<_> = self.peers(cx).into_iter().map(|(_, life)| life.node).collect();
        let peer = self.worker.request_rounds.checked_rem(peers.len()).map(|choice| peers[choice]);
        self.request_repair(peer, cx);
        self.request_successor(peer, cx);
        self.request_commit_index(cx);
    }
}
