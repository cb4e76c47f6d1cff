//! What a node's disk holds.

#![allow(missing_docs, reason = "these items are public only for `devts-nodes`")]

use crate::raft::replica::Replica;
use crate::raft::timer::ELECTION;
use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::blob::LARGE;
use crate::storage::record::{DiskId, Position};
use devts::Event;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Queries what a node's disk holds.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.survey", codec = "cbor", reply = Survey, background)]
pub struct SurveyRequest {}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Survey {
    /// `None` while the disk is closed.
    pub disk: Option<DiskId>,
    /// The number of voters that the node is configured to expect.
    pub expected: usize,
    /// Identifies the store. Empty if the disk belongs to none.
    pub founders: BTreeSet<DiskId>,
    pub voters: BTreeSet<DiskId>,
    pub applied: u64,
    pub last: Position,
    /// The index of a backup that the node holds, and that no store has been started from yet.
    pub backup: Option<u64>,
    /// Whether the store has keys or commands. Leases do not count, since every start writes them.
    pub has_data: bool,
    pub sees_quorum: bool,
    pub is_abstaining: bool,
    /// Whether the node is the leader and a quorum follows it.
    pub leads: bool,
    /// Whether the files of a disk machine are missing or do not match the Raft log, so that the node cannot
    /// be backed up.
    pub is_missing_machine_files: bool,
    /// The index of the last command in the files of a disk machine, if the Raft log does not have it.
    pub files_ahead: Option<u64>,
    /// A number of bytes that changes while the node checks, receives or installs a state.
    pub progress: Option<u64>,
    /// Whether a recovery must stream the data. Only 0.1.2 reads this, and otherwise holds a copy in memory.
    pub is_large: bool,
}

impl Server {
    pub(crate) fn survey(&self, cx: &Cx) -> Survey {
        let survey = Survey {
            disk: self.journal.get().map(|_| self.me),
            expected: cx.expected(),
            backup: self.backup_index.filter(|_| !self.has_entries()),
            progress: self.transfer_progress().or_else(|| self.loading_progress()),
            is_large: self.is_large(),
            ..Survey::default()
        };
        let Some(replica) = &self.replica else { return survey };
        Survey {
            founders: replica.founders().clone(),
            voters: replica.voters().voters,
            applied: replica.applied(),
            last: replica.last(),
            has_data: replica.has_user_data(),
            sees_quorum: self.sees_quorum(),
            is_abstaining: self.is_abstaining(),
            leads: replica.is_ready() && self.leads_quorum(cx.now(), ELECTION),
            is_missing_machine_files: !self.has_exportable_files(),
            files_ahead: self.files_ahead_of_log(),
            ..survey
        }
    }

    fn is_large(&self) -> bool {
        let backup = self.backup.as_ref().map(|(saved, _)| &saved.map);
        let map = self.replica.as_ref().map(Replica::map).or(backup);
        let len = map.map_or(0, |map| map.machine.base().state.len() + map.machine.commands_len() as u64);
        self.machine_type.is_on_disk() || len >= LARGE
    }

    /// Counts only whole MiB, so that the votes of elections which keep failing do not pass for progress.
    fn loading_progress(&self) -> Option<u64> {
        let bytes = self.machine.scratch.activity.bytes().saturating_sub(self.replacement.earlier_activity);
        (self.replacement.is_checking || !self.has_entries()).then_some(bytes >> 20 << 20)
    }

    /// Returns whether the replica has received anything. One that has just joined a store has not.
    pub(super) fn has_entries(&self) -> bool {
        self.replica.as_ref().is_some_and(|replica| replica.last().index > 0)
    }
}
