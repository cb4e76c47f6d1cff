//! Models a disk's directory entries: the current entries, and those that would survive a power loss.

use super::PowerLossSeverity;
use crate::Rng;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of unsynced directory changes. The kernel writes older changes back, which also bounds
/// the memory held by removed files.
const WRITE_BACK_CHANGES: usize = 64;

#[derive(Clone, Default)]
pub(super) struct Names {
    /// The current names.
    current: BTreeMap<String, u64>,
    /// The names that survive a power loss.
    durable: BTreeMap<String, u64>,
    /// The unsynced changes, oldest first.
    changes: Vec<Change>,
}

#[derive(Clone)]
enum Change {
    Create { name: String, file: u64 },
    Remove { name: String, file: u64 },
    Rename { from: String, to: String, file: u64 },
}

impl Change {
    fn apply(&self, names: &mut BTreeMap<String, u64>) {
        match self {
            Change::Create { name, file } => {
                names.insert(name.clone(), *file);
            }
            Change::Remove { name, .. } => {
                names.remove(name);
            }
            Change::Rename { from, to, file } => {
                names.remove(from);
                names.insert(to.clone(), *file);
            }
        }
    }

    fn affected_names(&self) -> impl Iterator<Item = &String> {
        let (one, other) = match self {
            Change::Create { name, .. } | Change::Remove { name, .. } => (name, None),
            Change::Rename { from, to, .. } => (from, Some(to)),
        };
        std::iter::once(one).chain(other)
    }

    fn file(&self) -> u64 {
        match self {
            Change::Create { file, .. } | Change::Remove { file, .. } | Change::Rename { file, .. } => *file,
        }
    }
}

impl Names {
    pub(super) fn get(&self, name: &str) -> Option<u64> {
        self.current.get(name).copied()
    }

    pub(super) fn list(&self) -> Vec<String> {
        self.current.keys().cloned().collect()
    }

    pub(super) fn any_starts_with(&self, prefix: &str) -> bool {
        self.current.range(prefix.to_owned()..).next().is_some_and(|(name, _)| name.starts_with(prefix))
    }

    pub(super) fn create(&mut self, name: &str, file: u64) {
        self.change(Change::Create { name: name.to_owned(), file });
    }

    /// Returns false if the file does not exist.
    pub(super) fn remove(&mut self, name: &str) -> bool {
        let Some(file) = self.get(name) else { return false };
        self.change(Change::Remove { name: name.to_owned(), file });
        true
    }

    /// Returns false if the file `from` does not exist.
    pub(super) fn rename(&mut self, from: &str, to: &str) -> bool {
        let Some(file) = self.get(from) else { return false };
        if from != to {
            self.change(Change::Rename { from: from.to_owned(), to: to.to_owned(), file });
        }
        true
    }

    fn change(&mut self, change: Change) {
        change.apply(&mut self.current);
        self.changes.push(change);
        if self.changes.len() > WRITE_BACK_CHANGES {
            self.changes.remove(0).apply(&mut self.durable);
        }
    }

    /// Returns whether a directory entry refers to `file`.
    pub(super) fn refers_to(&self, file: u64) -> bool {
        self.current.values().any(|current| *current == file)
    }

    /// Returns whether a directory entry refers to `file`, or could do so after a power loss.
    pub(super) fn may_refer_to(&self, file: u64) -> bool {
        let changing = self.changes.iter().any(|change| change.file() == file);
        changing || self.refers_to(file) || self.durable.values().any(|durable| *durable == file)
    }

    pub(super) fn sync_all(&mut self) {
        self.changes.clear();
        self.durable.clone_from(&self.current);
    }

    /// Makes the directory changes for `file` durable, together with all earlier changes to the same names.
    pub(super) fn sync(&mut self, file: u64) {
        let mut names: BTreeSet<String> = BTreeSet::new();
        let mut durable = Vec::new();
        let mut rest = Vec::new();
        for change in std::mem::take(&mut self.changes).into_iter().rev() {
            if change.file() == file || change.affected_names().any(|name| names.contains(name)) {
                names.extend(change.affected_names().cloned());
                durable.push(change);
            } else {
                rest.push(change);
            }
        }
        durable.iter().rev().for_each(|change| change.apply(&mut self.durable));
        rest.reverse();
        self.changes = rest;
    }

    /// Discards a random subset of the unsynced changes. If a change is lost, so are all later changes to the
    /// same names.
    pub(super) fn crash(&mut self, loss: PowerLossSeverity, rng: &mut Rng) {
        let mut lost: BTreeSet<String> = BTreeSet::new();
        for change in std::mem::take(&mut self.changes) {
            let loses = match loss {
                PowerLossSeverity::Everything => true,
                PowerLossSeverity::Nothing => false,
                PowerLossSeverity::Some => rng.percent(50),
            };
            if loses || change.affected_names().any(|name| lost.contains(name)) {
                lost.extend(change.affected_names().cloned());
            } else {
                change.apply(&mut self.durable);
            }
        }
        self.current.clone_from(&self.durable);
    }
}
