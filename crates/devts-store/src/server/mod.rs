//! The Raft server of a store: it connects the replica to the disk, the network and the callers.
//!
//! [`Server`] is the state of the node, and is only accessed in turns. It consists of the [`Phase`] that its
//! disk is in, and of what is [`Common`] to all phases. [`life_cycle`] has every change of the phase.
//!
//! In its main phase, the server is a [`Member`](member::Member), whose state is divided into components.
//! Each component has a folder, and only the files in that folder can access its fields. The files beside
//! this one connect the components: [`input`] passes them the ticks and the messages, and [`advance`] the
//! output of Raft.
//!
//! The receiver of a method shows what the method can touch:
//!
//! * A method of a component changes only that component and its arguments.
//! * A method of `Member` also starts background work, and calls the operations of other components. It
//!   cannot change the phase, and returns a [`Fault`](life_cycle::phase::Fault) if the phase has to end.
//! * A method of [`Server`] can run in any phase, so it must check the phase.
//!
//! The same goes for the completion of background work. See [`epoch`](life_cycle::epoch).

mod advance;
mod batch_timer;
mod common;
pub(crate) mod context;
pub(crate) mod disk_machine;
mod health;
mod host;
mod input;
mod invariants;
pub(crate) mod leadership;
pub(crate) mod life_cycle;
pub(crate) mod machine;
mod member;
pub(crate) mod peers;
mod persistence;
pub(crate) mod proposals;
pub(crate) mod reads;
mod sending;
pub(crate) mod snapshots;
mod status;

use crate::disk_machine::erased::AnyDiskMachine;
use crate::error::StoreError;
use crate::error::invalid::{SPLIT, STORE_DOWN};
use crate::id::store_id;
use crate::lease_state::job_groups::ScheduledJobs;
use crate::lease_state::ownership::Ownership;
use crate::machine::erased::MachineType;
use crate::machine::running::RunningMachine;
use crate::raft::replica::Replica;
use crate::storage::map::{Map, Versioned};
use crate::waiters::watchers::Change;
use common::Common;
pub(crate) use common::max_calls;
use context::Cx;
use devts::rt::Disk;
use devts::{Feed, NodeId};
use host::Host;
pub(crate) use invariants::Checked;
use life_cycle::phase::Phase;
use life_cycle::restore::downloads::Downloads;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct Server {
    phase: Phase,
    common: Common,
}

impl Server {
    pub(crate) fn new(directory: PathBuf, disk: Arc<dyn Disk>, machine_type: MachineType) -> Server {
        Server { phase: Phase::initial(machine_type), common: Common::new(directory, disk, machine_type) }
    }

    /// Returns the directory and the disk.
    pub(crate) fn storage(&self) -> (PathBuf, Arc<dyn Disk>) {
        (self.common.directory.path.clone(), self.common.directory.disk.clone())
    }

    /// Sets the kind by which the server finds its peers, its data and its section of a backup.
    pub(crate) fn set_kind(&mut self, kind: &str) {
        self.common.machine_type.set_kind(kind);
    }

    pub(crate) fn set_neighbours(&mut self, directories: Vec<PathBuf>) {
        self.common.directory.neighbours = directories;
    }

    pub(crate) fn set_disk_machine(&mut self, machine: Box<dyn AnyDiskMachine>) {
        self.common.host = Host::on_disk(machine, self.common.machine_type);
    }

    /// Makes the store sync its disk machine as often as the test kit needs, and restart after its faults.
    #[cfg(feature = "sim")]
    pub(crate) fn put_under_test(&mut self) {
        self.common.host.worker().is_under_test = true;
    }

    /// Returns the index of the last applied entry, or 0 if this node has no replica.
    pub(crate) fn applied(&self) -> u64 {
        self.phase.replica().map_or(0, Replica::applied)
    }

    /// Returns the current Raft term, or 0 if this node has no replica.
    pub(crate) fn term(&self) -> u64 {
        self.phase.replica().map_or(0, Replica::term)
    }

    pub(crate) fn store_id(&self) -> Option<u64> {
        store_id(self.phase.replica()?.founders())
    }

    pub(crate) fn disk_id(&self) -> u64 {
        self.phase.known().me
    }

    /// Returns the map, if the entry at `index` has been applied.
    pub(crate) fn map_at(&self, index: u64) -> Option<&Map> {
        let replica = self.phase.replica()?;
        (replica.applied() >= index).then(|| replica.map())
    }

    /// Returns the node that this one believes to be the leader.
    pub(crate) fn leader(&self, me: NodeId) -> Option<NodeId> {
        self.phase.member()?.leader(me)
    }

    /// See [`Member::leads_quorum`](member::Member::leads_quorum).
    pub(crate) fn leads_quorum(&self, now: Duration, within: Duration) -> bool {
        self.phase.member().is_some_and(|member| member.leads_quorum(&self.common, now, within))
    }

    /// See [`Common::permit`].
    pub(crate) fn permit(&self, cx: &Cx) -> Option<Arc<()>> {
        self.common.permit(cx)
    }

    pub(crate) fn is_superseded(&self) -> bool {
        self.phase.known().is_superseded()
    }

    /// Returns the error for the commands, writes and linearizable reads of users, if only an operator can
    /// make the store accept them again. Leases and backups do not depend on this.
    pub(crate) fn refusal(&self) -> Option<StoreError> {
        self.common.down.as_ref().map(|_| STORE_DOWN).or(self.phase.known().is_split().then_some(SPLIT))
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.common.is_disk_full(self.phase.member())
    }

    /// Streams the later changes of all keys that start with `prefix`.
    pub(crate) fn watch(&mut self, prefix: String) -> Feed<Change> {
        self.common.watchers.add(prefix)
    }

    /// Returns the value of a key, or `None` while the map is behind what watchers have seen, as it is after
    /// a disk error.
    pub(crate) fn watched_value(&self, key: &str) -> Option<Versioned> {
        self.map_at(self.common.watchers.notified()).and_then(|map| map.get(key)).cloned()
    }

    /// Registers a lease, so that a graceful shutdown releases it.
    pub(crate) fn register_lease(&mut self, ownership: Arc<Ownership>) {
        self.common.ownerships.retain(|other| Arc::strong_count(other) > 1);
        self.common.ownerships.push(ownership);
    }

    pub(crate) fn machine_type(&self) -> MachineType {
        self.common.machine_type
    }

    pub(crate) fn jobs(&mut self) -> &mut ScheduledJobs {
        &mut self.common.jobs
    }

    pub(crate) fn machine(&mut self) -> &mut RunningMachine {
        &mut self.common.machine
    }

    pub(crate) fn downloads(&mut self) -> &mut Downloads {
        &mut self.common.downloads
    }
}
