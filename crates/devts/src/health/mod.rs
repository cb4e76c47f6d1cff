//! The model of health that plain nodes and the replicas of a store share.
//!
//! A node measures its *lag*: for how long its oldest unfinished work has waited. That is a turn, a write to
//! its disk, or a committed entry of a store. Each node judges only itself. It passes its [`Symptoms`] to a
//! [`Health`], and acts on the [`State`] that it gets.
//!
//! The cure must not become the outage:
//!
//! * Cheap steps come early, and costly ones late.
//! * A node leaves only while most of its peers serve, so a cause that all nodes share takes none out.
//! * A node returns once it has been well for as long as it was unwell, up to a limit. Nothing is remembered
//!   after that.

mod spell;
mod stopwatch;
#[cfg(test)]
mod tests;

use spell::Spell;
use std::time::Duration;
pub use stopwatch::{Pauses, Stopwatch};

/// A lag up to this is never held against a node.
pub const HARMLESS_LAG: Duration = Duration::from_secs(1);
/// A replica with this lag holds back its own commands.
pub const MAX_LAG: Duration = Duration::from_secs(3);
/// A replica is [`State::Slow`] or [`State::Behind`] once it has been much slower than most peers for this
/// long. Noisy disks stall for seconds, and the calls that it holds back fail only later.
pub const UNWELL_AFTER: Duration = MAX_LAG.saturating_mul(2);
/// Any node with this lag fails `ready()`, whatever its peers do.
pub const HANGS_AFTER: Duration = Duration::from_secs(10);
/// A turn that has run for this long makes its node [`State::Behind`] if callers wait for it. A write makes
/// it [`State::Failed`], because a long turn may be intended, but a stalled disk never is.
pub const STALLS_AFTER: Duration = Duration::from_secs(15);
/// A node has [`State::Failed`] once it has been behind for this long, and its lag is as long. A turn that
/// has run for this long makes its node [`State::Behind`] even if no caller is known to wait.
pub const FAILS_AFTER: Duration = Duration::from_secs(60);

/// For how long a node has to be well at most, before it returns to the load balancer.
const PROBATION: Duration = HANGS_AFTER;
/// The same for a node that was only slow. Its return is not urgent, and each handover interrupts the store.
const PROBATION_OF_SLOW: Duration = PROBATION.saturating_mul(3);

// If several nodes hang at about the same time, each must announce its hang before another decides to leave.
const _: () = assert!(HANGS_AFTER.as_secs() + 2 * HARMLESS_LAG.as_secs() < STALLS_AFTER.as_secs());

/// Each state has the consequences of those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// The node has all its duties.
    #[default]
    Well,
    /// Its disk is much slower than those of its peers. It takes no leadership.
    Slow,
    /// Its callers are better off on a peer. Its instance leaves the load balancer.
    Behind,
    /// Its peers do without it. It loses its keys, its leadership and its vote, and `everywhere` skips it.
    Failed,
}

impl State {
    /// Returns the value of the gauges `devts_health` and `devts_store_health`.
    pub fn level(self) -> u8 {
        match self {
            State::Well => 0,
            State::Slow => 1,
            State::Behind => 2,
            State::Failed => 3,
        }
    }
}

/// What a node knows about itself and its peers at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Symptoms {
    /// For how long its oldest unfinished work has waited, leaving out work that must not make it fail.
    pub lag: Duration,
    /// For how long the write in progress has lasted.
    pub write: Duration,
    /// Whether its disk has been much slower than those of its peers for a while.
    pub is_disk_slow: bool,
    /// Whether its lag delays or fails calls that a peer would serve.
    pub holds_up_callers: bool,
    /// Whether more than half of its peers are known to serve.
    pub do_most_peers_serve: bool,
}

/// Turns the symptoms of a node into its state.
#[derive(Debug, Default)]
pub struct Health {
    slow: Spell,
    behind: Spell,
    state: State,
}

impl Health {
    /// Returns the result of the last [`review`](Health::review).
    pub fn state(&self) -> State {
        self.state
    }

    /// Returns whether the node is slow, which a worse state hides.
    pub fn is_slow(&self) -> bool {
        self.slow.is_active()
    }

    /// Returns whether the node is no longer behind, but has yet to show that for long enough.
    pub fn is_on_probation(&self) -> bool {
        self.state >= State::Behind && !self.behind.has_cause()
    }

    /// Takes the present symptoms, and returns the new state.
    pub fn review(&mut self, symptoms: Symptoms, now: Duration) -> State {
        let Symptoms { lag, write, is_disk_slow, holds_up_callers, do_most_peers_serve } = symptoms;
        let has_disk_stalled = write >= STALLS_AFTER;
        // A node that has failed stays out even if its peers follow, because they have gone on without it.
        let has_failed = self.state == State::Failed;
        let is_behind = (holds_up_callers || has_disk_stalled) && (do_most_peers_serve || has_failed);
        self.slow.review(is_disk_slow, PROBATION_OF_SLOW, now);
        self.behind.review(is_behind, PROBATION, now);
        let has_lasted = lag.min(self.behind.length()) >= FAILS_AFTER;
        let fails = is_behind && (has_disk_stalled || has_lasted);
        self.state = if fails || (has_failed && self.behind.is_active()) {
            State::Failed
        } else if self.behind.is_active() && do_most_peers_serve {
            State::Behind
        } else if self.slow.is_active() {
            State::Slow
        } else {
            State::Well
        };
        self.state
    }

    /// Ends a probation at once. A node that has never served cannot have flapped.
    pub fn forgive(&mut self) {
        self.behind.forgive();
    }
}
