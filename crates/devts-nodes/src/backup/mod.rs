//! Backs up and restores the data of a cluster, and recovers a store that has lost its quorum.
//!
//! [`Backups`] does what the commands `devts backup`, `devts restore` and `devts store recover` do. A backup
//! covers the maps of the [`Kv`](crate::Kv) nodes, which include the sessions and the named maps, and every
//! [`Store`](crate::store::Store) with its map, leases and state machine, such as the job queues.

mod client;
mod error;
mod file;
mod recover;
mod replace;
mod restore;
mod survey;
mod take;

pub use client::Backups;
pub use error::BackupError;
pub use file::{Backup, Omitted, Part};
pub use recover::Recovery;
pub use restore::{Restored, RestoredMap};
