//! `Common`: the state of a server that lasts for as long as its node runs.

use super::batch_timer::BatchTimer;
use super::context::Cx;
use super::health::availability::Shortfall;
use super::health::disk_errors::DiskErrors;
use super::health::readiness::Readiness;
use super::host::Host;
use super::leadership::leader_feed::LeaderFeed;
use super::life_cycle::down::Down;
use super::life_cycle::notes::NoteWriter;
use super::life_cycle::restore::downloads::Downloads;
use super::life_cycle::restore::replace::Replacement;
use super::life_cycle::shutdown::departure::Departure;
use super::reads::Reads;
use super::snapshots::pieces::Resumptions;
use super::status::latencies::Latencies;
use crate::disk_machine::transfer::Transfer;
use crate::lease_state::job_groups::ScheduledJobs;
use crate::lease_state::ownership::Ownership;
use crate::machine::clock::Clocks;
use crate::machine::erased::MachineType;
use crate::machine::running::RunningMachine;
use crate::raft::lateness::Lateness;
use crate::storage::scratch::Scratch;
use crate::storage::temporary::TemporaryFiles;
use crate::support::gate::Gate;
use crate::support::overload::Excess;
use crate::triage::Triage;
use crate::waiters::watchers::Watchers;
use devts::Cluster;
use devts::rt::Disk;
use devts::toolkit::extension;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Returns how many user calls may be in flight to other nodes. A quarter of the requests that a peer accepts
/// from this node is reserved for reads, lease renewals and elections.
pub(crate) fn max_calls(node: &Cluster) -> usize {
    let requests = node.config().engine.requests;
    requests - requests / 4
}

#[derive(Clone, Debug)]
pub(super) struct Directory {
    /// For error messages. Empty on a simulated disk.
    pub(super) path: PathBuf,
    /// The other directories of the process, in which a misplaced backup is looked for.
    pub(super) neighbours: Vec<PathBuf>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) temporary: TemporaryFiles,
}

#[derive(Debug)]
pub(super) struct Common {
    pub(super) machine_type: MachineType,
    pub(super) directory: Directory,
    /// Whether an operator has chosen this node's files as the initial state of the store.
    pub(super) is_import_chosen: bool,

    // The state machine, and what the program is waiting for. A disk error only delays these calls.
    pub(super) machine: RunningMachine,
    pub(super) host: Host,
    pub(super) reads: Reads,
    pub(super) batch_timer: BatchTimer,
    pub(super) watchers: Watchers,
    pub(super) leader_feed: LeaderFeed,
    /// The leases that this node holds or is acquiring.
    pub(super) ownerships: Vec<Arc<Ownership>>,
    pub(super) jobs: ScheduledJobs,
    /// A semaphore: each user call that is in flight to another node holds a clone.
    calls: Arc<()>,

    // Work that can outlast a phase.
    pub(super) replacement: Replacement,
    pub(super) downloads: Downloads,
    pub(super) resumptions: Resumptions,
    /// The state in memory that is being received. A disk machine tracks its own image.
    pub(super) transfer: Weak<Transfer>,
    pub(super) note_writer: NoteWriter,
    pub(super) departure: Departure,
    /// Set for good when the store goes down.
    pub(super) down: Option<Down>,
    /// The index up to which the Raft log was committed and durable when the disk failed, until it is
    /// reopened.
    pub(super) index_before_failure: u64,

    // What the node has measured and reported.
    pub(super) lateness: Lateness,
    pub(super) latencies: Latencies,
    pub(super) clocks: Clocks,
    pub(super) disk_errors: Option<DiskErrors>,
    pub(super) readiness: Readiness,
    pub(super) shortfall: Option<Shortfall>,
}

impl Common {
    pub(super) fn new(path: PathBuf, disk: Arc<dyn Disk>, machine_type: MachineType) -> Common {
        let scratch = Scratch::new(disk.clone());
        let temporary = TemporaryFiles::new(scratch.activity.watch(disk.clone()));
        let triage = Triage::new(path.clone(), disk.clone());
        let note_writer = NoteWriter::new(triage.skips.clone());
        Common {
            machine_type,
            directory: Directory { path, neighbours: Vec::new(), disk, temporary },
            is_import_chosen: false,
            machine: RunningMachine::new(machine_type, scratch, triage),
            host: Host::in_memory(machine_type),
            reads: Reads::default(),
            batch_timer: BatchTimer::default(),
            watchers: Watchers::default(),
            leader_feed: LeaderFeed::default(),
            ownerships: Vec::new(),
            jobs: ScheduledJobs::default(),
            calls: Arc::default(),
            replacement: Replacement::default(),
            downloads: Downloads::default(),
            resumptions: Resumptions::default(),
            transfer: Weak::new(),
            note_writer,
            departure: Departure::default(),
            down: None,
            index_before_failure: 0,
            lateness: Lateness::default(),
            latencies: Latencies::default(),
            clocks: Clocks::default(),
            disk_errors: None,
            readiness: Readiness::default(),
            shortfall: None,
        }
    }

    /// Clears all state that refers to the indexes of the previous Raft log.
    pub(super) fn forget_history(&mut self) {
        self.watchers.reset();
        self.host.forget_history();
        self.machine.forget_history();
        self.clocks = Clocks::default();
    }

    /// Takes the time that the state machine has needed for a batch of commands, after their replies.
    pub(super) fn record_work(&mut self, commands: usize, time: Duration) {
        self.latencies.apply.record(time);
        self.machine.callers.on_batch_applied(commands, time);
    }

    /// Returns the kind of call that this node has been refusing lately.
    pub(super) fn excess(&self, cx: &Cx) -> Option<Excess> {
        let queues = [
            (Excess::Commands, self.machine.callers.is_overloaded(cx.now())),
            (Excess::Reads, self.reads.is_overloaded(cx.now())),
            (Excess::Writes, extension::<Gate>(cx).is_overloaded(cx.now())),
        ];
        queues.into_iter().find_map(|(excess, is_overloaded)| is_overloaded.then_some(excess))
    }

    /// Returns the state that this node is receiving or installing.
    pub(super) fn transfer(&self) -> Option<Arc<Transfer>> {
        self.host.transfer().or_else(|| self.transfer.upgrade())
    }

    /// Returns a permit for a user call to another node, or `None` if too many calls are in flight.
    pub(super) fn permit(&self, node: &Cluster) -> Option<Arc<()>> {
        (Arc::strong_count(&self.calls) <= max_calls(node)).then(|| self.calls.clone())
    }
}
