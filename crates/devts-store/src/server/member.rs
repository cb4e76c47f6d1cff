//! `Member`: the phase in which a node's disk is open and belongs to a store.

use super::common::Common;
use super::context::Cx;
use super::leadership::Leadership;
use super::life_cycle::epoch::{Epoch, MemberTurn};
use super::life_cycle::known::Known;
use super::machine::sample_writer::SampleWriter;
use super::machine::slices::Slices;
use super::peers::Peers;
use super::persistence::Persistence;
use super::proposals::Proposals;
use super::reads::restart::Restart;
use crate::batching::Replication;
use crate::machine::replay::DecodedMachine;
use crate::raft::replica::Replica;
use crate::raft::transfers::Transfers;
use crate::rules::health::Monitor;
use crate::storage::journal::SharedJournal;
use crate::storage::progress::Remembered;
use crate::storage::retained::RetainedLog;

/// All of this except `known` is dropped when the journal is closed.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) epoch: Epoch,
    /// Also ends when a snapshot replaces the state machine.
    pub(super) state_epoch: Epoch,
    pub(super) known: Known,
    pub(super) replica: Replica,
    pub(super) applying: Slices,
    pub(super) restart: Restart,
    /// The last command that is part of the state which the disk held when this phase started.
    pub(super) initial_base: u64,
    pub(super) sample_writer: SampleWriter,

    // The components, whose fields are private.
    pub(super) persistence: Persistence,
    pub(super) leadership: Leadership,
    pub(super) peers: Peers,
    pub(super) transfers: Transfers,
    pub(super) proposals: Proposals,
    pub(super) replication: Replication,
    pub(super) health: Monitor,
}

/// Where the replica of a member comes from.
pub(super) enum Origin {
    /// The journal had it, and the directory has these files of the retained log.
    Disk(RetainedLog),
    /// The disk was blank.
    Bootstrap,
}

impl Member {
    pub(super) fn new(
        known: Known,
        journal: SharedJournal,
        replica: Replica,
        origin: Origin,
        remembered: Remembered,
    ) -> Member {
        let (peers, retained) = match origin {
            Origin::Disk(retained) => (Peers::of_reopened_disk(&replica, remembered), Some(retained)),
            Origin::Bootstrap => (Peers::of_new_disk(remembered), None),
        };
        let initial_base = replica.map().machine.base().index;
        Member {
            epoch: Epoch::default(),
            state_epoch: Epoch::default(),
            known,
            persistence: Persistence::new(journal, retained, &replica),
            replica,
            applying: Slices::default(),
            restart: Restart::default(),
            initial_base,
            sample_writer: SampleWriter::new(initial_base),
            leadership: Leadership::default(),
            peers,
            transfers: Transfers::default(),
            proposals: Proposals::default(),
            replication: Replication::default(),
            health: Monitor::default(),
        }
    }

    /// Continues with the state machine that was decoded from a new map, of the disk or of a snapshot.
    pub(super) fn replace_state(&mut self, loaded: DecodedMachine, common: &mut Common, cx: &Cx) {
        self.state_epoch = Epoch::default();
        common.machine.replace_state(loaded, cx);
        common.host.on_map_replaced(&self.replica, &mut common.machine, cx.now());
    }

    /// Awaits `future` in a task, then runs `turn` with its output, unless this member is gone by then.
    pub(super) fn then<T: Send + 'static>(
        &self,
        cx: &Cx,
        future: impl Future<Output = T> + Send + 'static,
        turn: impl MemberTurn<T>,
    ) {
        cx.then(future, self.epoch.guard_member(turn));
    }

    /// Returns whether the Raft log has any entry. It has none right after the node has joined a store.
    pub(super) fn has_entries(&self) -> bool {
        self.replica.last().index > 0
    }
}
