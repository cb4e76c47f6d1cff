//! Bounds the backlog of a disk machine that is slower than the Raft log.
//!
//! A node first holds back its own callers, and as the leader those of all nodes. A follower that is slower
//! than its leader stops taking entries, and later catches up like one that was absent. Its bound is the
//! higher one, so when all machines are slow, the log keeps moving for leases and the map.

use super::Worker;
use crate::error::{StoreError, invalid};
use crate::raft::message::{Body, Packet, Refusal};
use crate::raft::replica::Replica;
use crate::raft::timer::HEARTBEAT;
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::member::Member;
use devts::__private::health::MAX_LAG;
use std::time::Duration;

/// The backlog beyond which a node accepts no further commands.
const MAX_FOR_COMMANDS: usize = 8 << 20;
/// The backlog beyond which a follower takes no further entries. It covers the leader's backlog and the
/// commands that the leader has not committed yet. Each can exceed its limit by one large command.
const MAX_FOR_ENTRIES: usize = 20 << 20;

impl Server {
    /// Returns the error for a caller that has waited for the disk machine until its deadline.
    pub(crate) fn machine_timeout(&mut self) -> StoreError {
        self.common.host.worker().timeout_error(self.phase.member())
    }
}

impl Worker {
    pub(in crate::server) fn is_disk_full(&self) -> bool {
        self.full_disk.is_some()
    }

    pub(in crate::server) fn backlog_bytes(&self) -> usize {
        self.backlog.bytes()
    }

    /// Returns why this node cannot add a command to its backlog.
    pub(in crate::server) fn backlog_refusal(&self) -> Option<Refusal> {
        let refusal = if self.is_disk_full() { Refusal::StorageFull } else { Refusal::Busy };
        (self.backlog.bytes() > MAX_FOR_COMMANDS).then_some(refusal)
    }

    /// Returns the lag of the replica, unless the machine is waiting for entries.
    pub(super) fn lag(&self, member: &Member, now: Duration) -> Duration {
        self.backlog.first().map_or(Duration::ZERO, |_| member.health.lag(now))
    }

    /// Returns why a local caller has to wait for the machine, as the error for its deadline.
    pub(in crate::server) fn delay(&self, member: Option<&Member>, now: Duration) -> Option<StoreError> {
        let Some(member) = member.filter(|member| self.has_verified_files(&member.replica)) else {
            return Some(self.timeout_error(member));
        };
        (self.backlog_refusal().is_some() || self.lag(member, now) > MAX_LAG).then_some(StoreError::Busy)
    }

    pub(super) fn timeout_error(&self, member: Option<&Member>) -> StoreError {
        let replica = member.map(|member| &member.replica);
        let is_verified = replica.is_some_and(|replica| self.has_verified_files(replica));
        if self.is_disk_full() || member.is_some_and(|member| member.persistence.is_full()) {
            StoreError::StorageFull
        } else if is_verified || self.transfer().is_some() {
            StoreError::Busy
        } else if replica.is_some_and(|replica| self.needs_repair(replica)) {
            invalid::MISSING_FILES
        } else {
            StoreError::NoMajority
        }
    }

    /// Removes the entries from an append while the backlog is full.
    ///
    /// The follower must still respond, so that the leader can confirm reads. But each response triggers a
    /// retransmission, so it responds only as often as to heartbeats.
    pub(in crate::server) fn throttle(
        &mut self,
        mut packet: Packet,
        replica: &Replica,
        cx: &Cx,
    ) -> Option<Packet> {
        if self.backlog.bytes() > MAX_FOR_ENTRIES + 2 * self.max_command_bytes.saturating_sub(1 << 20)
            && replica.is_droppable(&packet)
            && let Body::AppendEntries { entries, .. } = &mut packet.body
        {
            if cx.now() < self.next_response {
                return None;
            }
            self.next_response = cx.now() + HEARTBEAT / 2;
            entries.clear();
            let text = "times that a follower has refused entries because its disk machine was behind";
            cx.increment_counter("devts_disk_machine_throttled_total", text, 1);
        }
        Some(packet)
    }
}
