//! How the server drives a disk machine.
//!
//! The replica applies a committed command by adding it to its map, and the machine follows on another
//! thread. The map has every command after the index of its base. The machine's files are therefore *usable*
//! if they belong to this store and have reached that index, and these rules keep them so:
//!
//! * The base advances only to a position that the machine has synced.
//! * A snapshot is installed in the machine, durably, before the replica gets its map. So a node acknowledges
//!   no entry whose data it does not have.
//! * Files leave the node only if they follow its Raft log, and their receiver verifies them. See
//!   [`history`].
//! * The founder prepares its files before it creates the store.
//!
//! Files that are ahead of the replica are ordinary, for example after a crash during an installation. The
//! commands that they already contain are skipped. Files that are not usable were deleted or replaced, or
//! have lost synced data, and `repair` fetches a snapshot for them.
//!
//! [`rules::files`](crate::rules::files) has the decisions, and [`invariants`] checks their result. The rest
//! of the server reaches this module through its [`Host`](super::host::Host).

mod applying;
mod backpressure;
mod founding;
mod history;
mod installing;
mod invariants;
mod jobs;
mod leadership;
pub(crate) mod repair;
mod reports;
mod review;
mod sampling;
mod space;
pub(crate) mod subscribers;
mod transfers;
pub(crate) mod waiting;

use crate::disk_machine::backlog::Backlog;
use crate::disk_machine::engine::{Engine, Files};
use crate::disk_machine::erased::AnyDiskMachine;
use crate::disk_machine::transfer::Transfer;
use crate::raft::placement::InitialFiles;
use crate::raft::replica::Replica;
use crate::rules::files::are_usable;
use crate::support::busy::Busy;
use jobs::Jobs;
use leadership::SnapshotFailures;
use sampling::Sampler;
use space::{FullDisk, NearReserve};
use std::sync::Weak;
use std::time::Duration;
use subscribers::Starts;
use waiting::OwnedWaiters;

/// The state of the turns that drive a disk machine. Like the machine's files, it outlasts the phases.
#[derive(Debug, Default)]
pub(super) struct Worker {
    jobs: Jobs,
    /// The `LOG_BYTES` of the machine.
    log_bytes: u64,
    max_command_bytes: usize,
    /// The positions after the last job.
    files: Files,
    backlog: Backlog,
    /// The base of the map when it was read from the disk or from a snapshot.
    initial_base: u64,
    /// The size of the commands that were applied since the last sync, and the number of their batches.
    unsynced_bytes: usize,
    unsynced_batches: usize,
    /// When the last sync has completed.
    synced_at: Option<Duration>,
    /// Set by the test kit, whose faults follow each other too quickly to meet a rare sync.
    pub(super) is_under_test: bool,
    full_disk: Option<FullDisk>,
    near_reserve: Option<NearReserve>,
    waiters: OwnedWaiters,
    starts: Starts,
    /// When a follower that refuses entries next responds to its leader.
    next_response: Duration,
    /// The files when the node started, if they contained no command.
    initial_files: Option<InitialFiles>,
    snapshot_failures: SnapshotFailures,
    sampler: Sampler,
    /// Whether the files are known to follow this replica's Raft log. See [`history`].
    is_verified: bool,
    /// When the periodic requests of [`review`] are due, and a counter that selects their peer.
    next_requests: Duration,
    request_rounds: usize,
    /// The image that is being received or installed.
    transfer: Weak<Transfer>,
    /// Set while the installation of a received image, or a trial, is queued or running.
    installing: Busy,
    next_progress_line: Duration,
}

impl Worker {
    pub(super) fn new(machine: Box<dyn AnyDiskMachine>, log_bytes: u64, max_command_bytes: usize) -> Worker {
        Worker { jobs: Jobs::new(Engine::new(machine)), log_bytes, max_command_bytes, ..Worker::default() }
    }

    pub(super) fn log_bytes(&self) -> u64 {
        self.log_bytes
    }

    pub(super) fn has_usable_files(&self, replica: &Replica) -> bool {
        are_usable(self.files.applied, replica.founder(), &replica.map().machine)
    }

    /// Returns whether the machine has applied the commands of this store up to `index`.
    pub(super) fn files_cover(&self, replica: &Replica, index: u64) -> bool {
        self.files.applied.covers(replica.founder(), index)
    }
}
