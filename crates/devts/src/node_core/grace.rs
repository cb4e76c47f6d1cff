//! The phases that precede a requested stop. The node keeps working normally in all of them, until every
//! `StopGuard` has been dropped or has timed out.

use std::collections::BTreeMap;
use std::time::Duration;

/// How far a requested stop has got. The phase never goes back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    #[default]
    Running,
    /// The process has received its stop signal, and still serves requests.
    Draining,
    /// The stop has been requested, and waits for the guards of the node's own work.
    Requested,
    /// The work of all nodes that stop together has finished. Only standby guards remain.
    Standby,
    /// The guards of all nodes that stop together are gone, so that any of them may stop now.
    Over,
}

/// What a guard protects, which determines when its timeout starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A piece of work, of which none may start during a drain.
    Work,
    /// Anything that has to happen before the node stops.
    Stop,
    /// The work of other processes.
    Standby,
}

impl Purpose {
    /// Returns the phase in which the timeout starts, and from which no such guard can be added.
    fn starts_in(self) -> Phase {
        match self {
            Purpose::Work => Phase::Draining,
            Purpose::Stop | Purpose::Standby => Phase::Requested,
        }
    }
}

/// A live `StopGuard`.
#[derive(Debug)]
struct Guard {
    purpose: Purpose,
    /// How long the guard may delay the stop.
    grace: Duration,
    /// The task of the node that created the guard, if any.
    task: Option<u64>,
}

/// The stop guards of a node.
///
/// No guard can be added once its timeout would have started, so a stop is delayed no longer than the longest
/// timeout of the existing guards.
#[derive(Debug, Default)]
pub(super) struct Grace {
    guards: BTreeMap<u64, Guard>,
    next_id: u64,
    phase: Phase,
    /// Whether the node advances through the phases by itself, as its guards go. `run_until` leaves this
    /// unset, because it stops several nodes together, and each must keep working while any of the others
    /// still has a guard.
    pub(super) stops_alone: bool,
}

impl Grace {
    pub(super) fn phase(&self) -> Phase {
        self.phase
    }

    /// Adds a guard and returns its id, unless it is too late for a guard with this purpose.
    pub(super) fn add(&mut self, purpose: Purpose, grace: Duration, task: Option<u64>) -> Option<u64> {
        if self.phase >= purpose.starts_in() {
            return None;
        }
        self.next_id += 1;
        self.guards.insert(self.next_id, Guard { purpose, grace, task });
        Some(self.next_id)
    }

    /// Removes a guard. Returns `false` if it was already gone.
    pub(super) fn remove(&mut self, id: u64) -> bool {
        self.guards.remove(&id).is_some()
    }

    /// Removes the guards that `task` created.
    pub(super) fn remove_of_task(&mut self, task: u64) {
        self.guards.retain(|_, guard| guard.task != Some(task));
    }

    /// Advances to `phase`. Returns the id and timeout of each guard whose timer the caller must now start.
    pub(super) fn advance(&mut self, phase: Phase) -> Vec<(u64, Duration)> {
        let before = self.phase;
        self.phase = before.max(phase);
        let starts_now =
            |guard: &Guard| before < guard.purpose.starts_in() && guard.purpose.starts_in() <= phase;
        self.guards
            .iter()
            .filter(|(_, guard)| starts_now(guard))
            .map(|(id, guard)| (*id, guard.grace))
            .collect()
    }

    /// Returns the longest timeout among the guards of the node's own work, or `None` if there is none.
    pub(super) fn longest_work(&self) -> Option<Duration> {
        let work = self.guards.values().filter(|guard| guard.purpose != Purpose::Standby);
        work.map(|guard| guard.grace).max()
    }

    pub(super) fn has_guards(&self) -> bool {
        !self.guards.is_empty()
    }
}
