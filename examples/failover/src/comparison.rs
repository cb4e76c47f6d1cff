//! Compares the contents of the replicas with the writes that the store has acknowledged.

use std::collections::{BTreeMap, BTreeSet};

/// The ids of the writes that are wrong in one replica.
#[derive(Debug, PartialEq)]
pub(crate) struct Mismatch {
    /// Acknowledged writes that are missing, or have another text.
    pub(crate) lost: BTreeSet<u64>,
    /// Writes that are present more than once, because the state machine has not recognized a retry.
    pub(crate) duplicated: BTreeSet<u64>,
}

/// Returns `None` if the replica has each acknowledged write exactly once. It may also have later writes,
/// because the clients continue while it is read.
pub(crate) fn compare(acknowledged: &BTreeMap<u64, String>, replica: &[(u64, String)]) -> Option<Mismatch> {
    let mut found = BTreeMap::new();
    let mut duplicated = BTreeSet::new();
    for (id, text) in replica {
        if found.insert(id, text).is_some() {
            duplicated.insert(*id);
        }
    }
    let lost: BTreeSet<u64> =
        acknowledged.iter().filter(|(id, text)| found.get(id) != Some(text)).map(|(id, _)| *id).collect();
    (!lost.is_empty() || !duplicated.is_empty()).then_some(Mismatch { lost, duplicated })
}
