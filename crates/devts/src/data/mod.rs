//! Persistent storage: the [`Journal`], a write-ahead log in a directory, and its errors.
//!
//! # Damaged and failing disks
//!
//! After a crash, a journal discards an unfinished write, with a warning. Damage to the last writes looks the
//! same if one of their sectors reads as zeros. Writes that read as zeros entirely can also pass for
//! preallocated space, without this warning. A store notices such damage if the writes are older than about a
//! second, and that node does not vote until it has them again. For other nodes, the replicas repair the loss
//! if one that has those writes is running. A single instance cannot repair it.
//!
//! A stop does not wait indefinitely for a disk. If the disk is full, or a node's writes do not complete
//! within `stop_timeout`, the node leaves the cluster anyway. If it had anything left to persist, `run_until`
//! returns `StopError::Data`.
//!
//! # Shared and cloned directories
//!
//! File locks keep two instances from using the same directory. A node does not start on a file system that
//! has none.
//!
//! A node on a cloned directory fails to join while the original is running. The clone then leaves a file
//! `copy-of-another-node`, and refuses later starts too. A clone takes the place of an original that is down,
//! and one whose node id you have set waits for that. If both have run with the same store without seeing
//! each other, both stop when they meet.

mod checkpoint;
pub(crate) mod copy_mark;
mod directory;
mod error;
mod first_start;
mod format;
mod journal;
pub(crate) mod log;
mod manifest;
mod names;
pub(crate) mod record;
pub(crate) mod record_file;
mod recovered;
mod reserve;
pub(crate) mod roster;
mod unused;
pub(crate) mod writer;

pub use checkpoint::Checkpoint;
pub use error::{Belongs, DataError};
pub use format::{Identity, Owner};
pub use journal::{Found, Journal};
pub(crate) use recovered::Recovered;
pub(crate) use unused::when_unused;
