//! The commands that an operator has given up with `DEVTS_SKIP`.
//!
//! A node remembers each command that it has skipped, and the server persists that in its notes. Otherwise a
//! restart with a corrected binary and without the variable would replay the command, and change a history
//! that callers have already seen.

use crate::support::sync::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::{Arc, Mutex};

/// The indexes of the skipped commands, by their ids.
pub(crate) type Skipped = BTreeMap<u64, u64>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Skips {
    lists: Arc<Mutex<Lists>>,
    /// Whether any id is listed. Usually none is, and commands then take no lock.
    has_ids: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
struct Lists {
    /// See [`devts::Cluster::skipped_commands`].
    requested: BTreeSet<u64>,
    /// The requested ids that [`Skips::take_fulfilled`] has returned.
    fulfilled: BTreeSet<u64>,
    skipped: Skipped,
    /// The commands that this process was the first to skip, until they are reported.
    unreported: Skipped,
}

impl Skips {
    pub(crate) fn request(&self, ids: &[u64]) {
        lock(&self.lists).requested.extend(ids);
        self.has_ids.fetch_or(!ids.is_empty(), Release);
    }

    /// Returns the value of `DEVTS_SKIP` that also skips this command. It keeps the present ids, because a
    /// node can fail again before it has persisted that it has skipped them.
    pub(crate) fn setting_with(&self, id: u64) -> String {
        let lists = lock(&self.lists);
        Vec::from_iter(lists.requested.iter().chain([&id]).map(|id| format!("{id:016x}"))).join(",")
    }

    /// Adds the commands that an earlier process has skipped.
    pub(crate) fn remember(&self, skipped: &Skipped) {
        lock(&self.lists).skipped.extend(skipped);
        self.has_ids.fetch_or(!skipped.is_empty(), Release);
    }

    /// Returns whether a command must be skipped, and if so remembers that it was.
    pub(crate) fn skip(&self, id: u64, index: u64) -> bool {
        if !self.has_ids.load(Acquire) {
            return false;
        }
        let mut lists = lock(&self.lists);
        let is_skipped = lists.requested.contains(&id) || lists.skipped.contains_key(&id);
        if is_skipped && lists.skipped.insert(id, index).is_none() {
            lists.unreported.insert(id, index);
        }
        is_skipped
    }

    pub(crate) fn skipped(&self) -> Skipped {
        lock(&self.lists).skipped.clone()
    }

    pub(crate) fn take_unreported(&self) -> Skipped {
        std::mem::take(&mut lock(&self.lists).unreported)
    }

    /// Returns the requested ids whose commands were skipped at or before this index, each only once.
    pub(crate) fn take_fulfilled(&self, until: u64) -> Vec<u64> {
        let Lists { requested, fulfilled, skipped, .. } = &mut *lock(&self.lists);
        let is_due = |id: &u64| skipped.get(id).is_some_and(|index| *index <= until) && fulfilled.insert(*id);
        requested.iter().copied().filter(is_due).collect()
    }
}
