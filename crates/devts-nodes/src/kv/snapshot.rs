//! What a node passes on to a joiner, or stores on its disk.
//!
//! `format::snapshot` has the encoding.

use super::map::Write;
use super::map::deadlines::RemainingTtl;
use super::map::rows::Rows;
use super::version::Version;
use crate::limits::WriteError;
use devts_store::Stamp;
use std::sync::Arc;
use std::time::Duration;

/// The snapshot of a `Kv` node, or the part of it that has not been merged yet.
#[derive(Debug)]
pub(crate) struct NodeSnapshot {
    pub(crate) rows: Rows,
    /// The timestamp of the newest tombstone that was evicted from the map.
    pub(crate) newest_evicted: Option<Stamp>,
    /// The same, among the deletes and revocations that were released.
    pub(crate) newest_released: Option<Stamp>,
    /// `None` if the snapshot does not record the remaining TTLs.
    pub(crate) clocks: Option<Clocks>,
    /// Writes to apply after the rows, which may already contain them. Snapshots from before 0.1.0 keep
    /// rejected writes here.
    pub(crate) extra_writes: Vec<Write>,
    /// Set if a key or a value is too long. Nothing is merged then.
    pub(crate) error: Option<WriteError>,
    pub(crate) phase: Phase,
}

/// The next step of applying a snapshot: see `kv::transfer`.
#[derive(Clone, Debug)]
pub(crate) enum Phase {
    Start,
    /// Checks whether a merge would bring keys of this map back, starting at this key.
    CheckOwnKeys(Arc<str>),
    /// Checks the same for the rows, starting at this position.
    CheckRows(usize),
    /// Finds the keys that are not in the snapshot, starting at this one.
    FindRemovals(Arc<str>),
    /// Sets aside the rows that change the map.
    Compare,
    /// Copies the map, starting at this key.
    Copy(Arc<str>),
    /// Applies the changes to the copy, and swaps it in.
    Apply,
    /// Notifies the watchers.
    Announce,
}

impl NodeSnapshot {
    pub(crate) fn new(rows: Rows, newest_evicted: Option<Stamp>, clocks: Option<Clocks>) -> NodeSnapshot {
        NodeSnapshot {
            rows,
            newest_evicted,
            newest_released: None,
            clocks,
            extra_writes: Vec::new(),
            error: None,
            phase: Phase::Start,
        }
    }
}

/// The moment at which a snapshot was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Clocks {
    /// The id of the node that took it.
    pub(crate) node: u64,
    /// That node's wall-clock time.
    pub(crate) wall: Duration,
    /// The time on the clock of the rows' deadlines.
    pub(crate) now: Duration,
}

/// The remaining TTLs of some entries in one snapshot.
#[derive(Debug)]
pub(crate) struct Countdowns {
    pub(crate) clocks: Clocks,
    pub(crate) entries: Vec<Countdown>,
}

/// The remaining TTL of one entry.
#[derive(Debug)]
pub(crate) struct Countdown {
    pub(crate) key: Arc<str>,
    pub(crate) version: Version,
    pub(crate) remaining: RemainingTtl,
}
