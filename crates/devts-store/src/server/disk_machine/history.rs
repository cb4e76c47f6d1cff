//! Verifies that the files from an earlier process, or from another node, follow this replica's Raft log.
//!
//! After a restart, the files are often ahead of what the replica knows to be committed. They look the same
//! if the store's directories were put back from older copies. The log then reuses their indexes for other
//! commands, which the machine would skip. So the files serve no caller until the replica has applied their
//! last command, with the same id.
//!
//! A snapshot or a backup cannot wait for that: a restarted leader may need the snapshot's receiver for its
//! quorum, and a recovery has no quorum at all. Files may therefore leave the node once their last command is
//! in its log. A quorum can still overwrite that entry, so the receiver of a snapshot verifies the files too.

use crate::disk_machine::position::FilePosition;
use crate::machine::format::CommandEnvelope;
use crate::raft::message::{ClientRequest, ClientResponse};
use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::map::Map;
use devts::codecs::Codec;

impl Server {
    pub(super) fn has_verified_files(&self) -> bool {
        self.worker.is_verified && self.has_machine_files()
    }

    fn awaits_verification(&self) -> bool {
        !self.worker.is_verified && self.has_machine_files()
    }

    /// Returns whether the files may be copied into a snapshot or a backup.
    pub(in crate::server) fn has_exportable_files(&self) -> bool {
        match &self.replica {
            Some(replica) if self.machine_type.is_on_disk() && self.awaits_verification() => {
                has_last_command(&replica.map_with_whole_log(), self.worker.files.applied)
            }
            _ => self.has_machine_files(),
        }
    }

    /// Returns the index of the last command in the files, if the Raft log does not have that command.
    pub(in crate::server) fn files_ahead_of_log(&self) -> Option<u64> {
        (self.has_machine_files() && !self.has_exportable_files()).then_some(self.worker.files.applied.index)
    }

    /// Looks up the last command of the files in the map, so it must run before the map drops synced
    /// commands.
    pub(super) fn verify_files(&mut self, cx: &Cx) {
        let files = self.worker.files.applied;
        let Some(map) = self.map_at(files.index).filter(|_| self.awaits_verification()) else { return };
        self.worker.is_verified = has_last_command(map, files);
        if !self.worker.is_verified {
            self.halt_on_other_history(cx);
        }
    }

    /// Ends the wait for a command that was never committed in this history.
    pub(super) fn request_commit_index(&self, cx: &Cx) {
        let Some(leader) = self.leader(cx.id()).filter(|_| self.awaits_verification()) else { return };
        let files = self.worker.files.applied;
        let node = cx.handle();
        cx.then(
            async move { node.request(leader, ClientRequest::Read).await },
            move |server, cx, response| {
                let is_ahead =
                    matches!(response, Ok(ClientResponse::Read(committed)) if committed < files.index);
                if is_ahead && server.awaits_verification() && server.worker.files.applied == files {
                    server.halt_on_other_history(cx);
                }
            },
        );
    }

    fn halt_on_other_history(&mut self, cx: &Cx) {
        let text = format!(
            "the files of the state machine contain command {}, which the Raft log does not have: the store's \
             directories were put back from older copies. To continue with the data of the other nodes, move \
             these files away. To continue with these files, import them into a new store",
            self.worker.files.applied.index
        );
        self.halt(text, cx);
    }
}

/// Returns whether the last command of the files is in this map, or in its base.
fn has_last_command(map: &Map, files: FilePosition) -> bool {
    let has_id = |payload: &[u8]| matches!(Codec::Cbor.decode(payload), Ok(CommandEnvelope::Command { id, .. }) if id == files.id);
    map.machine.base().index == files.index
        || map.machine.commands().flatten().any(|(index, payload)| index == files.index && has_id(&payload))
}
