//! The Raft server of a store: it connects the replica to the disk, the network and the callers.
//!
//! [`Server`] is the state of the node, and is only accessed in turns. Its parts come from the layers below
//! and own their state. The files here coordinate the parts, one activity per file.

mod apply;
mod availability;
pub(crate) mod consistency;
pub(crate) mod context;
mod disk;
mod disk_id;
pub(crate) mod disk_machine;
pub(crate) mod election;
mod input;
mod loading;
pub(crate) mod machine;
mod membership;
mod notes;
mod open;
mod pieces;
mod readiness;
mod requests;
pub(crate) mod restore;
mod retention;
pub(crate) mod rollback;
mod second_store;
pub(crate) mod shutdown;
pub(crate) mod snapshot;
mod status;
mod usage;

use crate::id::store_id;
use crate::lease_state::jobs::ScheduledJobs;
use crate::lease_state::ownership::Ownership;
use crate::machine::clock::Clocks;
use crate::machine::erased::MachineType;
use crate::machine::replay::DecodedMachine;
use crate::machine::running::RunningMachine;
use crate::machine::vocabulary::Vocabulary;
use crate::raft::latency::DiskLatency;
use crate::raft::lateness::Lateness;
use crate::raft::members::Members;
use crate::raft::replica::Replica;
use crate::raft::timer::ElectionTimer;
use crate::raft::transfers::Transfers;
use crate::raft::voters::Reconfiguration;
use crate::storage::journal::JournalState;
use crate::storage::map::{Map, Versioned};
use crate::storage::record::{DiskId, DurableState};
use crate::storage::scratch::Scratch;
use crate::waiters::readers::Readers;
use crate::waiters::watchers::{Change, Watchers};
use crate::waiters::writers::Writers;
use availability::Shortfall;
use devts::rt::Disk;
use devts::{Feed, NodeId};
use disk_machine::Worker;
use machine::timers::Ticker;
use machine::upgrades::Upgrade;
use notes::NoteWriter;
use readiness::Readiness;
use restore::downloads::Downloads;
use restore::replace::Replacement;
use retention::Retention;
use rollback::Rollback;
use second_store::Rival;
use shutdown::departure::Departure;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of user calls in flight to other nodes. A peer accepts 256 requests from this node, and
/// the rest is reserved for lease renewals and elections.
const MAX_CALLS: usize = 192;

#[derive(Debug)]
pub(crate) struct Server {
    machine_type: MachineType,
    /// For error messages. Empty on a simulated disk.
    directory: PathBuf,
    /// The other directories of the process, in which a misplaced backup is looked for.
    neighbours: Vec<PathBuf>,
    disk: Arc<dyn Disk>,
    journal: JournalState,
    retention: Retention,
    latency: DiskLatency,
    lateness: Lateness,
    me: DiskId,
    /// `None` until the disk belongs to a store.
    replica: Option<Replica>,
    /// The restored backup from which the store starts, if this node founds it.
    backup: Option<(DurableState, DecodedMachine)>,
    /// The index of the last entry in that backup.
    backup_index: Option<u64>,
    replacement: Replacement,
    rollback: Rollback,
    downloads: Downloads,
    /// Whether the disk has persisted which store it belongs to.
    has_joined_store: bool,
    /// Whether the program has overridden [`Builder::bootstrap`](devts::Builder::bootstrap) since the start.
    is_bootstrap_allowed: bool,
    readiness: Readiness,
    departure: Departure,
    shortfall: Option<Shortfall>,
    /// Whether a checkpoint is being written. Appends to the write-ahead log continue meanwhile.
    writes_checkpoint: bool,
    members: Members,
    rival: Option<Rival>,
    reconfiguration: Reconfiguration,
    clocks: Clocks,
    ticker: Ticker,
    vocabulary: Vocabulary,
    upgrade: Upgrade,
    note_writer: NoteWriter,
    timer: ElectionTimer,
    transfers: Transfers,
    writers: Writers,
    /// A semaphore: each user call that is in flight to another node holds a clone.
    calls: Arc<()>,
    readers: Readers,
    watchers: Watchers,
    /// The leases that this node holds or is acquiring.
    ownerships: Vec<Arc<Ownership>>,
    jobs: ScheduledJobs,
    machine: RunningMachine,
    worker: Worker,
}

impl Server {
    pub(crate) fn new(directory: PathBuf, disk: Arc<dyn Disk>, machine_type: MachineType) -> Server {
        let scratch = Scratch::new(disk.clone());
        Server {
            machine_type,
            directory,
            neighbours: Vec::new(),
            disk,
            journal: JournalState::Closed,
            retention: Retention::default(),
            latency: DiskLatency::default(),
            lateness: Lateness::default(),
            me: 0,
            replica: None,
            backup: None,
            backup_index: None,
            replacement: Replacement::default(),
            rollback: Rollback::default(),
            downloads: Downloads::default(),
            has_joined_store: false,
            is_bootstrap_allowed: false,
            readiness: Readiness::default(),
            departure: Departure::default(),
            shortfall: None,
            writes_checkpoint: false,
            members: Members::default(),
            rival: None,
            reconfiguration: Reconfiguration::default(),
            clocks: Clocks::default(),
            ticker: Ticker::default(),
            vocabulary: Vocabulary::new(machine_type, None),
            upgrade: Upgrade::default(),
            note_writer: NoteWriter::default(),
            timer: ElectionTimer::default(),
            transfers: Transfers::default(),
            writers: Writers::default(),
            calls: Arc::default(),
            readers: Readers::default(),
            watchers: Watchers::default(),
            ownerships: Vec::new(),
            jobs: ScheduledJobs::default(),
            worker: Worker::default(),
            machine: RunningMachine::new(machine_type, scratch),
        }
    }

    /// Returns the directory and the disk of a server that has not started.
    pub(crate) fn into_storage(self) -> (PathBuf, Arc<dyn Disk>) {
        (self.directory, self.disk)
    }

    /// Sets the kind by which the server finds its peers, its data and its section of a backup.
    pub(crate) fn set_kind(&mut self, kind: &str) {
        self.machine_type.set_kind(kind);
    }

    pub(crate) fn set_neighbours(&mut self, directories: Vec<PathBuf>) {
        self.neighbours = directories;
    }

    /// Returns the index of the last applied entry, or 0 if this node has no replica.
    pub(crate) fn applied(&self) -> u64 {
        self.replica.as_ref().map_or(0, Replica::applied)
    }

    /// Returns the current Raft term, or 0 if this node has no replica.
    pub(crate) fn term(&self) -> u64 {
        self.replica.as_ref().map_or(0, Replica::term)
    }

    pub(crate) fn applied_index(&self) -> u64 {
        self.replica.as_ref().map_or(0, Replica::applied)
    }

    pub(crate) fn store_id(&self) -> Option<u64> {
        store_id(self.replica.as_ref()?.founders())
    }

    /// Returns the map, if the entry at `index` has been applied.
    pub(crate) fn map_at(&self, index: u64) -> Option<&Map> {
        let replica = self.replica.as_ref()?;
        (replica.applied() >= index).then(|| replica.map())
    }

    /// Returns the node that this one believes to be the leader.
    pub(crate) fn leader(&self, me: NodeId) -> Option<NodeId> {
        let leader = self.replica.as_ref()?.leader()?;
        if leader == self.me { Some(me) } else { self.members.node(leader) }
    }

    /// Returns whether this node is the leader, and a quorum has confirmed that within the given time.
    pub(crate) fn leads_quorum(&self, now: Duration, within: Duration) -> bool {
        let Some(replica) = self.replica.as_ref().filter(|replica| replica.is_leader()) else { return false };
        let is_alone = !self.journal.is_full() && replica.is_quorum(|disk| disk == self.me);
        is_alone || now < self.readers.confirmed_at() + within
    }

    /// Returns a permit for a user call to another node, or `None` if too many calls are in flight.
    pub(crate) fn permit(&self) -> Option<Arc<()>> {
        (Arc::strong_count(&self.calls) <= MAX_CALLS).then(|| self.calls.clone())
    }

    /// Returns whether this node is a voter, and the peers in `staying` do not form a quorum without it.
    pub(crate) fn is_vote_needed(&self, staying: &BTreeSet<NodeId>) -> bool {
        let stays = |disk| self.members.node(disk).is_some_and(|peer| staying.contains(&peer));
        self.replica
            .as_ref()
            .is_some_and(|replica| replica.voters().voters.contains(&self.me) && !replica.is_quorum(stays))
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.journal.is_full() || self.is_machine_disk_full()
    }

    /// Streams the later changes of all keys that start with `prefix`.
    pub(crate) fn watch(&mut self, prefix: String) -> Feed<Change> {
        self.watchers.add(prefix)
    }

    /// Returns the value of a key, or `None` while the map is behind what watchers have seen, as it is after
    /// a disk error.
    pub(crate) fn watched_value(&self, key: &str) -> Option<Versioned> {
        self.map_at(self.watchers.notified()).and_then(|map| map.get(key)).cloned()
    }

    /// Registers a lease, so that a graceful shutdown releases it.
    pub(crate) fn register_lease(&mut self, ownership: Arc<Ownership>) {
        self.ownerships.retain(|other| Arc::strong_count(other) > 1);
        self.ownerships.push(ownership);
    }

    pub(crate) fn machine_type(&self) -> MachineType {
        self.machine_type
    }

    pub(crate) fn members(&self) -> &Members {
        &self.members
    }

    pub(crate) fn writers(&mut self) -> &mut Writers {
        &mut self.writers
    }

    pub(crate) fn jobs(&mut self) -> &mut ScheduledJobs {
        &mut self.jobs
    }

    pub(crate) fn machine(&mut self) -> &mut RunningMachine {
        &mut self.machine
    }

    pub(crate) fn downloads(&mut self) -> &mut Downloads {
        &mut self.downloads
    }
}
