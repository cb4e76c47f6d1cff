//! `Lineup`: the part of a ledger that tells the schedules of one lease apart.
//!
//! A schedule is identified by its description, which is the same on every node.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The schedules that run in turn for one due time. All times are in seconds since the Unix epoch.
///
/// The list is committed with the first of their attempts. A successor therefore starts exactly the remaining
/// ones, and an expression that a deployment has changed does not run for the same time again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineup {
    pub(crate) due: u64,
    schedules: Vec<String>,
    /// How many of the schedules have started or were skipped.
    taken: usize,
    /// When the last attempt of each schedule ended, for this or an earlier due time.
    ended: BTreeMap<String, u64>,
}

impl Lineup {
    /// Lines up the schedules for a new due time. The first one becomes the current one.
    pub(crate) fn start(&mut self, due: u64, schedules: Vec<String>) {
        self.due = due;
        self.schedules = schedules;
        self.taken = 1;
    }

    /// Makes the next waiting schedule the current one, and returns it.
    pub(crate) fn advance(&mut self) -> Option<String> {
        let next = self.schedules.get(self.taken)?.clone();
        self.taken += 1;
        Some(next)
    }

    /// Returns the schedule that the current run belongs to. It is unknown if 0.1.1 has written the ledger.
    pub(crate) fn current(&self, due: u64) -> Option<&String> {
        self.schedules.get(self.taken.checked_sub(1)?).filter(|_| self.due == due)
    }

    pub(crate) fn contains(&self, due: u64, schedule: &String) -> bool {
        self.due == due && self.schedules.contains(schedule)
    }

    /// Returns whether another schedule has run for this due time before the current one.
    pub(crate) fn has_predecessor(&self, due: u64) -> bool {
        self.due == due && self.taken > 1
    }

    pub(crate) fn record_end(&mut self, schedule: &str, now: u64) {
        self.ended.insert(schedule.into(), now);
    }

    /// Returns when the last attempt of a schedule ended, or 0 if that is unknown.
    pub(crate) fn ended(&self, schedule: &str) -> u64 {
        self.ended.get(schedule).copied().unwrap_or(0)
    }

    /// Returns since when the next waiting schedule could have started.
    pub(crate) fn idle_since(&self) -> u64 {
        self.ended.values().copied().fold(self.due, u64::max)
    }

    /// Forgets the end times of removed schedules, and corrects those from a clock that was ahead.
    pub(crate) fn prune(&mut self, schedules: &[String], now: u64) {
        self.ended.retain(|schedule, _| schedules.contains(schedule));
        self.ended.values_mut().for_each(|ended| *ended = now.min(*ended));
    }
}
