//! The part of a tick that concerns a disk machine.

use super::Worker;
use crate::machine::running::RunningMachine;
use crate::server::context::Cx;
use crate::server::life_cycle::phase::Fault;
use crate::server::life_cycle::restore::replace::Replacement;
use crate::server::member::Member;
use std::time::Duration;

/// The interval at which a node repeats a request that its machine depends on.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);

impl Worker {
    pub(in crate::server) fn review(
        &mut self,
        member: Option<&Member>,
        machine: &RunningMachine,
        replacement: &Replacement,
        cx: &Cx,
    ) -> Result<(), Fault> {
        self.log_progress(member, cx);
        self.starts.prune();
        let Some(member) = member else { return Ok(()) };
        self.protect_foreign_files(member, replacement)?;
        self.wake_waiters(member); // a machine without usable files does not advance
        if cx.now() >= self.next_requests {
            self.next_requests = cx.now() + REQUEST_INTERVAL;
            self.request_rounds += 1;
            self.send_requests(member, machine, cx);
        }
        Ok(())
    }

    /// Only one peer should act on a request, and not every peer can, so they are asked in turn.
    fn send_requests(&self, member: &Member, machine: &RunningMachine, cx: &Cx) {
        let peers: Vec<_> = member.peer_processes(cx).into_iter().map(|(_, life)| life.node).collect();
        let peer = self.request_rounds.checked_rem(peers.len()).map(|choice| peers[choice]);
        if !machine.receiving.is_set() {
            self.request_repair(&member.replica, peer, cx);
        }
        self.request_commit_index(member, cx);
    }
}
