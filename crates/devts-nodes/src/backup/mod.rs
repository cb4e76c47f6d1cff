//! Backs up and restores the data of a cluster, and recovers a store that has lost its quorum.
//!
//! [`Backups`] does what the commands `devts backup`, `devts restore`, `devts store recover` and
//! `devts store reinstate` do. A backup covers the maps of the [`Kv`](crate::Kv) nodes, which include the
//! sessions and the named maps, and every [`Store`](crate::store::Store) with its map, leases and state
//! machine, such as the job queues. It also covers the state of each of your own nodes that has a
//! [data directory](devts::Builder::data).
//!
//! # Restoring a store from its directory
//!
//! A store can also restore itself at its first start. This is also the way to add a state machine to a store
//! that does not have one.
//!
//! 1. Stop all instances, and remove the store's subdirectory on each. For `Services`, that is `queues`.
//!    Leave `kv` alone, because it has the sessions. Also remove the files of a `DiskMachine`.
//! 2. On one instance, create that subdirectory again, and copy the file into it under the name `backup`.
//! 3. Start all instances, and delete the file once they are ready.
//!
//! This restores only that store. To get the sessions from the file too, run `devts restore` with `--via kv`,
//! and again with `--via kv#NAME` for each named map.
//!
//! A store logs a warning at each start while its directory holds a backup that it does not restore. If it
//! would otherwise start empty, it refuses to start. `Services` also looks in `DEVTS_DATA` itself and in
//! `kv`. A `Store` that you open yourself only warns about a file `backup` in the parent of its directory.

mod client;
mod error;
mod file;
mod progress;
mod recover;
mod reinstate;
mod replace;
mod replicas;
mod restore;
mod restore_state;
mod survey;
mod take;
mod take_state;
mod trial;
mod upload;

pub use client::Backups;
pub use error::BackupError;
pub use file::{Backup, Omitted, Part};
pub use recover::Recovery;
pub use restore::{Restored, RestoredMap};
