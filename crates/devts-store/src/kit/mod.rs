//! Tests a [`DiskMachine`] in a simulated cluster, and names the rule that it breaks. Needs the feature
//! `sim`.
//!
//! Each random seed runs three nodes and their clients through power losses, kills, full disks, partitions,
//! interrupted installs, deleted files and a replaced instance. A reference instance of the same machine
//! applies the same commands one at a time, without faults. Every reply, event and state must equal that of
//! the reference, so the kit finds mistakes in storage and replication, but not in what a command computes.
//!
//! ```
//! use devts::Result;
//! use devts::rt::Disk;
//! use devts_store::{DiskMachine, kit};
//! use std::sync::Arc;
//!
//! fn counter_survives_faults<Counter: DiskMachine<Command = u64>>(
//!     open: fn(Arc<dyn Disk>) -> Result<Counter>,
//!     sum: fn(&mut Counter) -> Result<u64>,
//! ) -> Result {
//!     kit::check(20, open, |rng| rng.below(100), sum)?;
//!     Ok(())
//! }
//! ```
//!
//! As in [`devts::sim`], `DEVTS_SEED=7` replays one random seed, and `DEVTS_SIM_RUNS=1000` sets their number.
//! A replay is exact if the engine accesses its files in the same order each time, and has no threads of its
//! own.

mod clients;
mod disk;
mod engine;
mod faults;
mod machine;
mod pinned;
mod reference;
mod replica;
mod report;
mod scenario;
mod subscriber;

use crate::disk_machine::DiskMachine;
use devts::rt::Disk;
use devts::sim::host::Rng;
use devts::{Process, Result};
use engine::{Opener, Subject};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;

/// Tests a machine that does its I/O through [`Disk`], with the random seeds `0..seeds`.
///
/// - `open` opens the machine on a disk, which is empty or contains what the last crash has left.
/// - `command` returns a random command. Draw from few keys, and include deletions.
/// - `state` reads everything that the machine stores except the position, in the way that your readers do.
///   It runs after each command, so the state should stay small.
///
/// Replies are compared by their `Debug` output. The power can fail at any write or fsync, and unsynced
/// writes are then lost or torn. The machine must return the I/O errors that it gets: a panic fails the test.
///
/// Returns how often each situation occurred, such as a power loss inside `install`. The names are meant for
/// people, and may change. See the [module documentation](self) for an example.
///
/// # Errors
///
/// Returns a [`Failure`](devts::sim::Failure) with the broken rule, the last faults, and the command that
/// replays the run.
pub fn check<D: DiskMachine, S: PartialEq + Debug + Send + 'static>(
    seeds: u64,
    open: impl Fn(Arc<dyn Disk>) -> Result<D> + Send + Sync + 'static,
    command: impl Fn(&mut Rng) -> D::Command + Send + Sync + 'static,
    state: impl Fn(&mut D) -> Result<S> + Send + Sync + 'static,
) -> Result<BTreeMap<String, u64>> {
    let open: Opener<D> = Arc::new(open);
    scenario::run(seeds, Subject::new(move || Ok(open.clone()), command, state))
}

/// Like [`check`], for an engine that does its own I/O, such as SQLite. `open` receives a temporary
/// directory.
///
/// The simulator cannot reach these files. Where a node would crash, the machine is dropped between two calls
/// and opened again, and its disk never fills up. This function therefore **does not test** that `sync` and
/// `install` are durable, or that `apply` and `install` are atomic in a crash. It does test an `install`
/// whose snapshot fails halfway, and the other rules. Turn off fsync in `open` to speed it up.
///
/// # Errors
///
/// See [`check`].
pub fn check_in_directories<D: DiskMachine, S: PartialEq + Debug + Send + 'static>(
    seeds: u64,
    open: impl Fn(&Path) -> Result<D> + Send + Sync + 'static,
    command: impl Fn(&mut Rng) -> D::Command + Send + Sync + 'static,
    state: impl Fn(&mut D) -> Result<S> + Send + Sync + 'static,
) -> Result<BTreeMap<String, u64>> {
    let open = Arc::new(open);
    let new_directory = move || -> Result<Opener<D>> {
        // Removes the directory when the opener is dropped.
        let owner = Process::temporary()?;
        let open = open.clone();
        Ok(Arc::new(move |_| open(&owner.data_dir()?)))
    };
    scenario::run(seeds, Subject::new(new_directory, command, state))
}
