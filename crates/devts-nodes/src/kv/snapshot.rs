//! What a node learns from the snapshot of a donor, or from its own snapshot on disk.
//!
//! `compat::kv::snapshot` has the encoding.

use super::map::deadlines::RemainingTtl;
use super::map::{Snapshot, Write};
use super::version::Version;
use crate::clock::Stamp;
use std::time::Duration;

/// The decoded snapshot of a `Kv` node.
#[derive(Debug)]
pub(crate) struct NodeSnapshot {
    pub(crate) map: Snapshot,
    /// The timestamp of the newest tombstone that was evicted from the map.
    pub(crate) newest_evicted: Option<Stamp>,
    /// `None` if no entry has a TTL, or if the snapshot does not record the remaining TTLs.
    pub(crate) countdowns: Option<Countdowns>,
    /// Writes to apply after the map, which may already contain them. Snapshots of early releases keep the
    /// writes here that they had rejected.
    pub(crate) extra_writes: Vec<Write>,
}

/// The remaining TTLs of the entries in one snapshot.
#[derive(Debug)]
pub(crate) struct Countdowns {
    /// The id of the node that took the snapshot.
    pub(crate) node: u64,
    /// That node's wall-clock time when it took the snapshot.
    pub(crate) wall: Duration,
    pub(crate) entries: Vec<Countdown>,
}

/// The remaining TTL of one entry.
#[derive(Debug)]
pub(crate) struct Countdown {
    pub(crate) key: String,
    pub(crate) version: Version,
    pub(crate) remaining: RemainingTtl,
}
