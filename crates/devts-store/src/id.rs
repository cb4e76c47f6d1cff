//! The id of a store, which tells whether two log indexes belong to the same history.

use super::storage::record::DiskId;
use crate::support::hash::hash_words;
use std::collections::BTreeSet;

/// Returns the id of the store with these founders, or `None` for a disk that belongs to no store.
///
/// A restore and a recovery found a store on new disks, so they change the id. No release may change the
/// result, because clients keep it.
pub(super) fn store_id(founders: &BTreeSet<DiskId>) -> Option<u64> {
    let disks: Vec<DiskId> = founders.iter().copied().collect();
    (!disks.is_empty()).then(|| hash_words(&disks).max(1))
}
