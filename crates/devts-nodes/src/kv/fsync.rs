//! Decides which writes may be confirmed before their fsync.
//!
//! The writer and the other replicas apply the same rule, so the events need no flag for it.

use super::map::Write;
use std::collections::BTreeSet;

/// The writes of one node that do not wait for their fsync.
#[derive(Debug, Default)]
pub(super) struct FsyncRule {
    pub(super) deferred_prefixes: BTreeSet<String>,
}

impl FsyncRule {
    /// Returns whether the event with these writes may be fsynced late. Puts and deletes are the only writes
    /// that are not derived from an earlier entry.
    pub(super) fn defers(&self, writes: &[Write]) -> bool {
        let is_listed = |key: &str| self.deferred_prefixes.iter().any(|prefix| key.starts_with(prefix));
        writes.iter().all(|write| write.entry.version.is_derived() && is_listed(&write.key))
    }
}
