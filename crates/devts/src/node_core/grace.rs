//! The grace period of a requested stop. The node keeps working normally until every `StopGuard` has been
//! dropped or has timed out.

use std::collections::BTreeMap;
use std::time::Duration;

/// A live `StopGuard`.
#[derive(Debug)]
struct Guard {
    /// How long the guard may delay the stop, counted from the start of the grace period.
    grace: Duration,
    /// The task of the node that created the guard, if any.
    task: Option<u64>,
}

/// The stop guards of a node.
///
/// No guard can be added once the grace period has started, so the period lasts no longer than the longest
/// timeout of the existing guards.
#[derive(Debug, Default)]
pub(super) struct Grace {
    guards: BTreeMap<u64, Guard>,
    next_id: u64,
    has_started: bool,
    /// Whether the node stops as soon as its last guard is gone. `run_until` leaves this unset, because it
    /// stops several nodes together, and each must keep working while any of the others still has a guard.
    pub(super) stops_afterwards: bool,
    /// Whether the guards of all nodes that stop together are gone, so that any of them may stop now.
    pub(super) has_ended: bool,
}

impl Grace {
    /// Adds a guard and returns its id, unless the grace period has started.
    pub(super) fn add(&mut self, grace: Duration, task: Option<u64>) -> Option<u64> {
        if self.has_started {
            return None;
        }
        self.next_id += 1;
        self.guards.insert(self.next_id, Guard { grace, task });
        Some(self.next_id)
    }

    /// Removes a guard. Returns `false` if it was already gone.
    pub(super) fn remove(&mut self, id: u64) -> bool {
        self.guards.remove(&id).is_some()
    }

    /// Returns the ids of the guards that `task` created.
    pub(super) fn of_task(&self, task: u64) -> Vec<u64> {
        self.guards.iter().filter(|(_, guard)| guard.task == Some(task)).map(|(id, _)| *id).collect()
    }

    /// Starts the grace period. The first call returns the id and timeout of each guard, so that the caller
    /// can start a timer for it. Later calls return nothing.
    pub(super) fn start(&mut self) -> Vec<(u64, Duration)> {
        if std::mem::replace(&mut self.has_started, true) {
            return Vec::new();
        }
        self.guards.iter().map(|(id, guard)| (*id, guard.grace)).collect()
    }

    pub(super) fn has_started(&self) -> bool {
        self.has_started
    }

    pub(super) fn is_over(&self) -> bool {
        self.has_started && self.guards.is_empty()
    }
}
