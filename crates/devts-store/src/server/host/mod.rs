//! `Host`: what applies the committed commands. It hides from most of the server whether the state machine is
//! in memory or on disk. The code for disk machines gets their worker from [`Host::worker`]. Below the
//! server, [`DecodedMachine::load`] also distinguishes the two, because the formats differ.
//!
//! A machine in memory applies each command in the turn that commits it, and its state is part of the map. A
//! [disk machine](super::disk_machine) follows on another thread, and its state travels as an *image* next to
//! the map. This file has the path of the commands, [`condition`] what a host reports, and [`state`] the
//! transfer of its state.
//!
//! [`DecodedMachine::load`]: crate::machine::replay::DecodedMachine::load

pub(super) mod condition;
pub(super) mod state;

use super::common::Directory;
use super::context::Cx;
use super::disk_machine::Worker;
use super::member::Member;
use crate::disk_machine::erased::AnyDiskMachine;
use crate::error::StoreError;
use crate::machine::erased::MachineType;
use crate::machine::running::RunningMachine;
use crate::raft::message::Packet;
use crate::raft::replica::{Applied, Replica};
use crate::server::life_cycle::phase::Fault;
use crate::server::life_cycle::restore::replace::Replacement;
use crate::storage::activity::Activity;
use crate::storage::record::Position;
use std::time::Duration;

#[derive(Debug)]
pub(super) struct Host(Kind);

#[derive(Debug)]
enum Kind {
    /// The store has only its map.
    None,
    Memory,
    Disk(Box<Worker>),
}

impl Host {
    pub(super) fn in_memory(machine_type: MachineType) -> Host {
        Host(if machine_type.is_none() { Kind::None } else { Kind::Memory })
    }

    pub(super) fn on_disk(machine: Box<dyn AnyDiskMachine>, machine_type: MachineType) -> Host {
        let log_bytes = machine_type.log_bytes.expect("the type is that of a disk machine");
        Host(Kind::Disk(Box::new(Worker::new(machine, log_bytes, machine_type.max_command_bytes))))
    }

    /// Returns the worker to code that only a disk machine can reach: its own completions, the calls of its
    /// handle, and the trial of an image.
    pub(super) fn worker(&mut self) -> &mut Worker {
        self.disk_mut().expect("the store has a disk machine")
    }

    fn disk(&self) -> Option<&Worker> {
        match &self.0 {
            Kind::Disk(worker) => Some(worker),
            Kind::None | Kind::Memory => None,
        }
    }

    fn disk_mut(&mut self) -> Option<&mut Worker> {
        match &mut self.0 {
            Kind::Disk(worker) => Some(worker),
            Kind::None | Kind::Memory => None,
        }
    }

    /// Opens the machine's own files, if it has any.
    pub(super) async fn open(
        &mut self,
        directory: &Directory,
        activity: &Activity,
        cx: &mut Cx,
    ) -> devts::Result {
        let Some(worker) = self.disk_mut() else { return Ok(()) };
        worker.open(directory, activity, cx).await
    }

    /// Syncs and closes those files.
    pub(super) async fn close(&mut self, cx: &mut Cx) -> Result<(), Fault> {
        let Some(worker) = self.disk_mut() else { return Ok(()) };
        worker.close(cx).await
    }

    /// Takes an entry that the replica has applied to its map. The reply to a command reaches its caller
    /// through `machine`, now or later.
    pub(super) fn apply(
        &mut self,
        applied: &Applied,
        replica: &Replica,
        machine: &mut RunningMachine,
        now: Duration,
        cx: &Cx,
    ) -> Result<(), Fault> {
        match &mut self.0 {
            Kind::None | Kind::Memory => {
                machine.applied(applied, &replica.map().machine, cx).map_err(Fault::Halt)?
            }
            Kind::Disk(worker) => worker.enqueue(applied, now),
        }
        Ok(())
    }

    /// Returns whether [`apply`](Host::apply) runs the state machine itself.
    pub(super) fn applies_in_turns(&self) -> bool {
        matches!(self.0, Kind::Memory)
    }

    /// Returns whether local callers wait for a machine that follows on another thread.
    pub(super) fn holds_back_awaited_commands(&self) -> bool {
        self.disk().is_some_and(Worker::holds_back_awaited_commands)
    }

    /// Starts the background work that the applied commands call for, which lets the map drop them.
    pub(super) fn advance(
        &mut self,
        member: &mut Member,
        machine: &mut RunningMachine,
        cx: &Cx,
    ) -> Result<(), Fault> {
        match &mut self.0 {
            Kind::None => {}
            Kind::Memory => member.begin_compaction(machine, cx),
            Kind::Disk(worker) => worker.advance(member, machine, cx)?,
        }
        Ok(())
    }

    /// Returns a position up to which the state machine has applied all commands.
    pub(super) fn applied_at(&self, replica: Option<&Replica>) -> Position {
        match self.disk().and_then(Worker::next_command) {
            Some(next) => Position { index: next.index - 1, ..next },
            None => replica.map(Replica::applied_at).unwrap_or_default(),
        }
    }

    /// Continues with the commands of a map that was read from the disk or from a snapshot.
    pub(super) fn on_map_replaced(&mut self, replica: &Replica, machine: &mut RunningMachine, now: Duration) {
        match &mut self.0 {
            Kind::None | Kind::Memory => machine.announcer.catch_up_to(replica.map().machine.last()),
            Kind::Disk(worker) => worker.rebuild_backlog(replica, now),
        }
    }

    /// Called when the Raft log was replaced, possibly by that of another store.
    pub(super) fn forget_history(&mut self) {
        if let Some(worker) = self.disk_mut() {
            worker.forget_history();
        }
    }

    /// Fails the tasks that wait for a machine on another thread.
    pub(super) fn fail_waiters(&self, error: &StoreError) {
        self.disk().into_iter().for_each(|worker| worker.fail_waiters(error));
    }

    /// Returns as much of a Raft message as the machine can keep up with.
    pub(super) fn throttle(&mut self, packet: Packet, replica: &Replica, cx: &Cx) -> Option<Packet> {
        match self.disk_mut() {
            Some(worker) => worker.throttle(packet, replica, cx),
            None => Some(packet),
        }
    }

    /// Does the work of a tick.
    pub(super) fn review(
        &mut self,
        member: Option<&Member>,
        machine: &RunningMachine,
        replacement: &Replacement,
        cx: &Cx,
    ) -> Result<(), Fault> {
        let Some(worker) = self.disk_mut() else { return Ok(()) };
        worker.review(member, machine, replacement, cx)
    }

    pub(super) fn check_invariants(&self, replica: &Replica) {
        if let Some(worker) = self.disk() {
            worker.check_invariants(replica);
        }
    }
}
