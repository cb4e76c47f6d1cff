//! Performs the effects of the replica's output: sends its packets, and applies committed entries.

use super::Server;
use super::context::{Cx, TooLarge};
use super::machine::upgrades::establish;
use crate::raft::message::Packet;
use crate::raft::replica::Effects;
use crate::storage::record::DiskId;
use crate::support::logging::{log_line, warn_throttled};
use log::Level;
use std::ops::ControlFlow;

const LOG_TARGET: &str = "devts_nodes::store::server::apply";

/// The maximum size of the entries that one turn applies. After a restart there can be millions of entries.
const TURN_BYTES: usize = 8 << 20;
/// The minimum size that an entry is charged against that budget.
const MIN_ENTRY_BYTES: usize = 4 << 10;

impl Server {
    /// Sends the packets and applies the entries. Returns `Break` if the turn's budget is used up, after
    /// scheduling another turn.
    pub(super) fn perform(&mut self, effects: Effects, cx: &mut Cx) -> ControlFlow<()> {
        self.rollback.persisted(effects.progress);
        for (to, packet) in effects.packets {
            self.send(to, packet, cx);
        }
        for disk in effects.lost_data {
            let text = format!(
                "the disk of {} has lost writes that it had acknowledged; sending them again. It was either \
                 restored from an old copy, or does not honor fsync. Find the cause: if two disks do this at \
                 the same time, committed data can be lost",
                self.members.name(disk)
            );
            log_line(cx, Level::Warn, LOG_TARGET, text);
            self.report_rollback(disk, cx);
        }
        self.apply(effects.commit, cx);
        effects.snapshots.into_iter().for_each(|to| self.send_snapshot(to, cx));
        if self.replica.as_ref().is_some_and(|replica| replica.applied() < effects.commit) {
            cx.then(async {}, |server, cx, ()| server.advance(cx));
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    /// Applies entries up to `commit`, within the budget of one turn.
    fn apply(&mut self, commit: u64, cx: &mut Cx) {
        let Some(replica) = &mut self.replica else { return };
        let mut bytes = 0;
        let last_command = replica.map().machine.last();
        while bytes < TURN_BYTES
            && let Some(applied) = replica.apply_next(commit)
        {
            establish(&mut self.vocabulary, &applied.effect, &self.machine);
            if self.machine_type.is_on_disk() {
                self.worker.enqueue(&applied, cx.now());
            } else if let Err(why) = self.machine.applied(&applied, &replica.map().machine, cx) {
                return self.halt(why, cx);
            }
            self.writers.respond(&applied);
            self.watchers.applied(&applied);
            bytes += applied.len.max(MIN_ENTRY_BYTES);
        }
        if replica.map().machine.last() > last_command {
            replica.broadcast_commit(); // callers on followers get their reply only once their node applies the command
        }
        self.machine.notify_observers_at(replica.applied(), cx);
        self.readers.applied(replica.applied());
    }

    /// Sends a packet on a best-effort basis. Raft retransmits lost messages.
    pub(crate) fn send(&self, to: DiskId, packet: Packet, cx: &mut Cx) {
        if let Some(node) = self.members.node(to)
            && let Err(TooLarge { len, max }) = cx.send_packet(node, packet)
        {
            let text = format!(
                "{} cannot catch up: the snapshot has {len} bytes, but a message is limited to {max}",
                self.members.name(to)
            );
            warn_throttled(cx, LOG_TARGET, "large state", text);
        }
    }
}
