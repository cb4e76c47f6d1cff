//! What follows once the replica's records are durable: its messages are sent, and committed entries are applied.

use super::Server;
use super::context::{Cx, TooLarge};
use crate::store::raft::message::Packet;
use crate::store::raft::replica::Output;
use crate::store::storage::record::DiskId;
use devts::toolkit::{log_line, warn_throttled};
use log::Level;
use std::ops::ControlFlow;

/// A turn applies entries of so many bytes. After a restart there can be millions.
const TURN_BYTES: usize = 8 << 20;
/// A shorter entry counts as so many bytes there.
const LEAST_ENTRY: usize = 4 << 10;

impl Server {
    /// `Break`: this turn has done enough, and a later one goes on.
    pub(super) fn handle_output(&mut self, output: Output, cx: &mut Cx) -> ControlFlow<()> {
        for (to, packet) in output.packets {
            self.send(to, packet, cx);
        }
        for disk in output.losers {
            let text = format!(
                "the disk of {} has lost writes that it had acknowledged, and gets them again. An old copy does that, and a disk that does not \
                 keep what it has synced: look for the cause, since on two disks at a time it loses data",
                self.members.name(disk)
            );
            log_line(cx, Level::Warn, module_path!(), text);
        }
        self.apply(output.commit, cx);
        output.snapshots.into_iter().for_each(|to| self.send_snapshot(to, cx));
        if self.replica.as_ref().is_some_and(|replica| replica.applied() < output.commit) {
            cx.then(async {}, |server, cx, ()| server.advance(cx));
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    /// Applies the next entries up to this index, as many as a turn can.
    fn apply(&mut self, commit: u64, cx: &mut Cx) {
        let Some(replica) = &mut self.replica else { return };
        let (mut bytes, last_command) = (0, replica.map().machine.last());
        while bytes < TURN_BYTES
            && let Some(applied) = replica.apply_next(commit)
        {
            if let Err(why) = self.machine.applied(&applied, &replica.map().machine, cx) {
                return self.halt(why, cx);
            }
            self.writers.answer(&applied);
            self.watchers.applied(&applied);
            bytes += applied.write.map_or(0, |(write, _)| write.len()).max(LEAST_ENTRY);
        }
        if replica.map().machine.last() > last_command {
            replica.announce(); // the nodes of the callers compute the replies
        }
        self.machine.show(replica.applied(), cx);
        self.readers.applied(replica.applied());
    }

    /// The next messages replace one that is lost.
    pub(crate) fn send(&self, to: DiskId, packet: Packet, cx: &mut Cx) {
        if let Some(node) = self.members.node(to)
            && let Err(TooLarge { len, max }) = cx.send_packet(node, packet)
        {
            let text = format!(
                "{} lacks entries, and gets no others: the map has {len} bytes, and a message at most {max}",
                self.members.name(to)
            );
            warn_throttled(cx, module_path!(), "large state", text);
        }
    }
}
