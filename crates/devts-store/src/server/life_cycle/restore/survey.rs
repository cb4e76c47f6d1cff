//! What a node's disk holds.

#![allow(missing_docs, reason = "these items are public only for `devts-nodes`")]

use crate::raft::timer::ELECTION;
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::life_cycle::phase::Phase;
use crate::server::member::Member;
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
    /// Whether the node is a non-voter, which cannot found a store.
    pub never_votes: bool,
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
    /// How many bytes of that state the node has received, or later installed, and how many there are.
    pub transfer: Option<(u64, Option<u64>)>,
    pub is_superseded: bool,
    /// See [`Reinstate`](crate::server::life_cycle::second_store::Reinstate).
    pub reinstatements: u32,
}

impl Server {
    pub(crate) fn survey(&self, cx: &Cx) -> Survey {
        let host = &self.common.host;
        let disk = match &self.phase {
            Phase::Closed(_) => None,
            Phase::Blank(blank) => Some(blank.known.me),
            Phase::Member(member) => Some(member.known.me),
        };
        let has_entries = self.phase.member().is_some_and(Member::has_entries);
        let transfer = self.common.transfer();
        let survey = Survey {
            disk,
            expected: cx.expected(),
            never_votes: !cx.may_vote(),
            backup: self
                .common
                .replacement
                .found
                .as_ref()
                .and_then(|found| found.index)
                .filter(|_| !has_entries),
            progress: transfer
                .as_ref()
                .map(|transfer| transfer.activity())
                .or_else(|| self.loading_progress(has_entries)),
            transfer: transfer.map(|transfer| transfer.progress()),
            is_superseded: self.is_superseded(),
            reinstatements: self.phase.known().reinstatements,
            ..Survey::default()
        };
        let Some(member) = self.phase.member() else { return survey };
        let replica = &member.replica;
        Survey {
            founders: replica.founders().clone(),
            voters: replica.voters().voters,
            applied: replica.applied(),
            last: replica.last(),
            has_data: replica.has_user_data(),
            sees_quorum: member.is_quorum_present(),
            is_abstaining: member.known.rollback.is_abstaining(),
            leads: replica.is_ready() && member.leads_quorum(&self.common, cx.now(), ELECTION),
            is_missing_machine_files: !host.is_exportable(replica),
            files_ahead: host.files_ahead_of_log(replica),
            ..survey
        }
    }

    /// Counts only whole MiB, so that the votes of elections which keep failing do not pass for progress.
    fn loading_progress(&self, has_entries: bool) -> Option<u64> {
        let replacement = &self.common.replacement;
        let bytes = self.common.machine.scratch.activity.bytes().saturating_sub(replacement.earlier_activity);
        (replacement.is_checking || !has_entries).then_some(bytes >> 20 << 20)
    }
}
