//! What a [`Host`] reports: whether it takes more commands, its problems, its limits and its gauges.

use super::{Host, Kind};
use crate::disk_machine::engine::CommandName;
use crate::error::StoreError;
use crate::machine::compaction;
use crate::machine::erased::MachineType;
use crate::machine::running::RunningMachine;
use crate::raft::message::Refusal;
use crate::raft::replica::Replica;
use crate::server::context::Cx;
use crate::server::disk_machine::Worker;
use crate::server::member::Member;
use crate::server::persistence::limits::Limits;
use crate::server::status::usage::report_machine_usage;
use devts::__private::health::MAX_LAG;
use std::time::Duration;

/// Why a host does not take the command of a local caller.
pub(in crate::server) enum Hold {
    /// The call is retried, and fails with this error at its deadline.
    Retry(StoreError),
    Refuse(StoreError),
}

/// How a host takes the [samples](crate::machine::samples) of its state.
pub(in crate::server) struct Sampling {
    pub(in crate::server) period: Duration,
    /// The period that this node would choose without its peers.
    pub(in crate::server) needed_period: Duration,
    pub(in crate::server) is_in_progress: bool,
    /// Why the last sample could not be taken.
    pub(in crate::server) failure: Option<String>,
}

impl Host {
    /// Returns `None` if the host has no state that can be compared.
    pub(in crate::server) fn sampling(
        &self,
        replica: &Replica,
        machine: &RunningMachine,
    ) -> Option<Sampling> {
        match &self.0 {
            Kind::None => None,
            Kind::Memory => {
                let period = compaction::period(&replica.map().machine);
                let is_in_progress = machine.is_compacting();
                let failure = machine.storage_problem().map(String::from);
                Some(Sampling { period, needed_period: period, is_in_progress, failure })
            }
            Kind::Disk(worker) => worker.sampling(),
        }
    }

    /// Takes the longest period that a peer needs, or `None` if there is no peer to compare with.
    pub(in crate::server) fn set_period_of_peers(&mut self, period: Option<Duration>) {
        if let Some(worker) = self.disk_mut() {
            worker.set_period_of_peers(period);
        }
    }

    /// `makes_room` says that the command only removes data.
    ///
    /// Beyond [`MAX_LAG`], a command would probably time out after it was committed, which turns a definite
    /// failure into `Unknown`.
    pub(in crate::server) fn hold(
        &self,
        member: Option<&Member>,
        machine: &RunningMachine,
        makes_room: bool,
        now: Duration,
    ) -> Option<Hold> {
        let lags = |member: &Member| member.applying.has_backlog() && member.health.lag(now) > MAX_LAG;
        match &self.0 {
            Kind::Disk(worker) => worker.delay(member, now).map(Hold::Retry),
            Kind::Memory if member.is_some_and(lags) => Some(Hold::Retry(StoreError::Busy)),
            Kind::None | Kind::Memory if makes_room => None,
            Kind::None | Kind::Memory => {
                let stored = &member?.replica.map().machine;
                let refusal = machine.compaction().refusal(stored)?;
                // The refusal is final only if the size is up to date. Recent commands may have freed up
                // space.
                let is_final = machine.compaction().is_current(stored);
                Some(if is_final { Hold::Refuse(refusal) } else { Hold::Retry(refusal) })
            }
        }
    }

    /// Returns why this node, as the leader, takes no further command from any node.
    pub(in crate::server) fn backlog_refusal(&self) -> Option<Refusal> {
        self.disk()?.backlog_refusal()
    }

    /// Returns the size of the committed commands that the machine has yet to apply.
    pub(in crate::server) fn backlog_bytes(&self) -> usize {
        self.disk().map_or(0, Worker::backlog_bytes)
    }

    /// Returns the free space within the machine's files, as far as it is known.
    pub(in crate::server) fn reusable_bytes(&self) -> u64 {
        self.disk().map_or(0, Worker::reusable_bytes)
    }

    /// Takes the limit for unsynced commands while the volume is near its reserve.
    pub(in crate::server) fn set_limit_near_reserve(&mut self, limit: Option<usize>) {
        if let Some(worker) = self.disk_mut() {
            worker.set_limit_near_reserve(limit);
        }
    }

    /// Returns whether the machine's own disk is full, which need not be that of the journal.
    pub(in crate::server) fn is_disk_full(&self) -> bool {
        self.disk().is_some_and(Worker::is_disk_full)
    }

    /// Returns the committed command for which that disk has no space.
    pub(in crate::server) fn oversized_command(&self) -> Option<CommandName> {
        self.disk()?.oversized_command()
    }

    /// Returns whether the machine has the state that the replica's commands continue.
    pub(in crate::server) fn has_state(&self, replica: &Replica) -> bool {
        self.disk().is_none_or(|worker| worker.has_usable_files(replica))
    }

    /// Returns why this node's machine cannot serve, although those of other nodes may.
    pub(in crate::server) fn problem(&self, replica: Option<&Replica>) -> Option<String> {
        self.disk()?.problem(replica)
    }

    /// Returns whether this node may take over from a leader that is unwell.
    pub(in crate::server) fn can_take_over(&self, member: &Member, now: Duration) -> bool {
        self.disk().is_none_or(|worker| worker.can_take_over(member, now))
    }

    /// Returns whether this node's machine has a problem that a leader must not have, whatever its speed.
    pub(in crate::server) fn is_broken(&self, replica: &Replica, now: Duration) -> bool {
        self.disk().is_some_and(|worker| worker.is_broken(replica, now))
    }

    /// Returns how much of the Raft log is worth keeping, compared with the size of a snapshot.
    pub(in crate::server) fn log_limits(&self, machine_type: MachineType, replica: &Replica) -> Limits {
        match &self.0 {
            Kind::None | Kind::Memory => Limits::for_state(&replica.map().machine, machine_type.max_bytes),
            Kind::Disk(worker) => Limits::for_log_bytes(&replica.map().machine, worker.log_bytes()),
        }
    }

    pub(in crate::server) fn publish_gauges(
        &self,
        replica: Option<&Replica>,
        machine_type: MachineType,
        machine: &RunningMachine,
        cx: &Cx,
    ) {
        match (&self.0, replica) {
            (Kind::Memory, Some(replica)) => report_machine_usage(replica.map(), machine_type, machine, cx),
            (Kind::Disk(worker), _) => worker.publish_gauges(cx),
            (Kind::None | Kind::Memory, _) => {}
        }
    }
}
