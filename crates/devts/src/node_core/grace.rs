//! The phases that precede a requested stop. The node keeps working normally in all of them, until every
//! `StopGuard` has been dropped or has timed out.

use super::stop_deadline::{LEAVE, STANDBY, WORK};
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
    /// How long after the signal the node's process may need for its requests and the work of all its nodes.
    /// `None` until the process drains.
    pub(super) process_time_to_finish: Option<Duration>,
    /// When the stop should be complete. See [`super::stop_deadline`].
    deadline: Duration,
    /// This node's share of the time until the deadline. `None` until it is the node's turn to leave.
    pub(super) time_to_leave: Option<Duration>,
    /// The time that the node gets on top of its share, to write a large state.
    pub(super) extra_time_to_leave: Duration,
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
    pub(super) fn advance(&mut self, phase: Phase, now: Duration) -> Vec<(u64, Duration)> {
        let before = self.phase;
        self.phase = before.max(phase);
        if phase > before {
            self.deadline = self.deadline.max(now.saturating_add(self.reserve(before)));
        }
        let starts_now =
            |guard: &Guard| before < guard.purpose.starts_in() && guard.purpose.starts_in() <= phase;
        self.guards
            .iter()
            .filter(|(_, guard)| starts_now(guard))
            .map(|(id, guard)| (*id, guard.grace))
            .collect()
    }

    /// Returns the least time that the stop needs when it has just advanced from the phase `before`.
    fn reserve(&self, before: Phase) -> Duration {
        if before == Phase::Running {
            let work = self.time_to_finish(Duration::ZERO).max(self.process_time_to_finish);
            return work.unwrap_or_default().max(WORK).saturating_add(STANDBY + LEAVE);
        }
        if self.phase == Phase::Over { LEAVE } else { STANDBY + LEAVE }
    }

    pub(super) fn until_deadline(&self, now: Duration) -> Duration {
        self.deadline.saturating_sub(now)
    }

    /// Returns how long after the signal the guards may delay the stop, apart from those of a standby, if the
    /// stop is requested after `drain`. Returns `None` if there is no such guard.
    pub(super) fn time_to_finish(&self, drain: Duration) -> Option<Duration> {
        let end = |guard: &Guard| match guard.purpose {
            Purpose::Work => Some(guard.grace),
            Purpose::Stop => Some(drain.saturating_add(guard.grace)),
            Purpose::Standby => None,
        };
        self.guards.values().filter_map(end).max()
    }

    pub(super) fn has_only_standby_guards(&self) -> bool {
        self.guards.values().all(|guard| guard.purpose == Purpose::Standby)
    }

    pub(super) fn has_guards(&self) -> bool {
        !self.guards.is_empty()
    }
}
