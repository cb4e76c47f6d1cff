//! The thresholds and rules by which observers' reports remove a member.
//!
//! The member that the reports are about is their *subject*. A single member that still hears from the
//! subject vetoes its removal. Without a veto, stronger evidence removes the subject sooner:
//!
//! | evidence | delay |
//! |---|---|
//! | all observers lost it at about the same time | none |
//! | a majority of the observers lost it | one grace period |
//! | any other accusation | two grace periods |
//!
//! The delay gives other members time to veto, and the subject time to refute.

use crate::id::NodeId;
use alloc::vec::Vec;
use core::time::Duration;

/// How many observers must have lost contact with a member to suspect or remove it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// A majority of the observers. This many `Lost` reports remove the member, unless another member vouches
    /// for it.
    pub high: usize,
    /// A quarter of the observers, but at least one. This many `Lost` reports make the member suspected. The
    /// member must then refute the reports, unless equally many members vouch for it. Fewer reports are
    /// treated as noise.
    pub low: usize,
}

impl Thresholds {
    /// Returns the thresholds for a member with the given number of observers.
    pub fn of(observers: usize) -> Thresholds {
        Thresholds { high: observers / 2 + 1, low: (observers / 4).max(1) }
    }
}

/// The rule that removed a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// All observers lost contact with the member, or a majority did and no member heard from it for a grace
    /// period.
    MostLost,
    /// The member was accused, and no member heard from it for two grace periods.
    NobodyHears,
}

/// A summary of the reports that currently count for or against one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// The number of observers of the member.
    pub observers: usize,
    /// Observers that have lost contact with the member or removed it.
    pub lost: Vec<NodeId>,
    /// Observers that never reached the member.
    pub undialable: Vec<NodeId>,
    /// Members that have recently heard from the member, whether or not they observe it.
    pub ok: Vec<NodeId>,
    /// Whether all observers lost contact within a short time, which indicates a crash rather than
    /// independent link failures.
    pub at_once: bool,
}

impl Tally {
    /// Returns whether so many observers have lost contact with the member that it must refute their reports.
    pub(super) fn is_suspect(&self) -> bool {
        self.lost.len() >= Thresholds::of(self.observers).low
    }

    /// Returns the rule that removes the member, if any, when it has been accused for the duration `accused`.
    pub(super) fn rule(&self, accused: Duration, grace: Duration) -> Option<Rule> {
        // A member that is reachable from anywhere is alive. Nodes that cannot reach it use a tunnel instead.
        if !self.ok.is_empty() {
            return None;
        }
        // `undialable` reports do not count towards the majority, so they only trigger the slowest rule.
        let most = self.lost.len() >= Thresholds::of(self.observers).high;
        // The caller tallies only accused members, so the last rule needs no threshold of its own.
        if self.at_once || (most && accused >= grace) {
            Some(Rule::MostLost)
        } else {
            (accused >= grace * 2).then_some(Rule::NobodyHears)
        }
    }
}
