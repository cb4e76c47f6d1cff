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

use super::Worker;
use crate::raft::message::{ClientRequest, ClientResponse};
use crate::raft::replica::Replica;
use crate::rules::files::match_log;
use crate::server::context::Cx;
use crate::server::life_cycle::phase::Fault;
use crate::server::member::Member;

impl Worker {
    pub(super) fn has_verified_files(&self, replica: &Replica) -> bool {
        self.is_verified && self.has_usable_files(replica)
    }

    fn awaits_verification(&self, replica: &Replica) -> bool {
        !self.is_verified && self.has_usable_files(replica)
    }

    /// Returns whether the files may be copied into a snapshot or a backup.
    pub(in crate::server) fn has_exportable_files(&self, replica: &Replica) -> bool {
        self.has_usable_files(replica)
            && (self.is_verified || match_log(self.files.applied, &replica.map_with_whole_log().machine))
    }

    /// Returns the index of the last command in the files, if the Raft log does not have that command.
    pub(in crate::server) fn files_ahead_of_log(&self, replica: &Replica) -> Option<u64> {
        let is_ahead = self.has_usable_files(replica) && !self.has_exportable_files(replica);
        is_ahead.then_some(self.files.applied.index)
    }

    /// Looks up the last command of the files in the map, so it must run before the map drops synced
    /// commands.
    pub(super) fn verify_files(&mut self, replica: &Replica) -> Result<(), Fault> {
        if !self.awaits_verification(replica) || replica.applied() < self.files.applied.index {
            return Ok(());
        }
        self.is_verified = match_log(self.files.applied, &replica.map().machine);
        if self.is_verified { Ok(()) } else { Err(self.other_history()) }
    }

    /// Ends the wait for a command that was never committed in this history.
    pub(super) fn request_commit_index(&self, member: &Member, cx: &Cx) {
        let Some(leader) = member.leader(cx.id()).filter(|_| self.awaits_verification(&member.replica))
        else {
            return;
        };
        let files = self.files.applied;
        let node = cx.handle();
        let response = async move { node.request(leader, ClientRequest::Read).await };
        member.then(cx, response, move |member, common, _, response| {
            let worker = common.host.worker();
            let is_ahead = matches!(response, Ok(ClientResponse::Read(committed)) if committed < files.index);
            if is_ahead && worker.awaits_verification(&member.replica) && worker.files.applied == files {
                return Err(worker.other_history());
            }
            Ok(())
        });
    }

    fn other_history(&self) -> Fault {
        Fault::Halt(format!(
            "the files of the state machine contain command {}, which the Raft log does not have: the store's \
             directories were put back from older copies. To continue with the data of the other nodes, move \
             these files away. To continue with these files, import them into a new store",
            self.files.applied.index
        ))
    }
}
