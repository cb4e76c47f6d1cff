//! `Fitness`: what a disk of the store can contribute at the moment, as far as this node knows.
//!
//! The queries take any disk. For its own, a node answers from its present state, and for that of a peer from
//! the peer's last [report](super::reports).

use super::Peers;
use super::reports::INTERVAL;
use crate::rules::space::Supply;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::health::duties::Duty;
use crate::server::member::Member;
use crate::storage::record::DiskId;
use devts::__private::health::{HANGS_AFTER, State, announced_state};
use std::time::Duration;

/// How long a peer's fitness counts. The peer repeats its report for as long as it has a problem.
const TTL: Duration = INTERVAL.saturating_mul(3);
/// The same for the state of its health. A late report must not make a slow peer count as well again.
const STATE_TTL: Duration = HANGS_AFTER;

/// The default is the fitness of a node without a problem.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Fitness {
    pub(super) is_abstaining: bool,
    pub(super) is_stalled: bool,
    pub(super) supply: Supply,
    pub(super) state: State,
}

impl Peers {
    /// Returns what a peer has reported, without the problems that have expired.
    fn fitness(&self, disk: DiskId, now: Duration) -> Fitness {
        match self.exchanges.get(&disk).and_then(|exchange| exchange.heard) {
            Some((fitness, at)) if now < at + TTL => fitness,
            Some((Fitness { state, .. }, at)) if now < at + STATE_TTL => {
                Fitness { state, ..Fitness::default() }
            }
            _ => Fitness::default(),
        }
    }
}

impl Member {
    /// Returns what this node reports. The disk of a learner holds up no quorum, so it reports less.
    pub(super) fn own_fitness(&self, is_voter: bool, common: &Common, now: Duration) -> Fitness {
        Fitness {
            is_abstaining: self.known.rollback.is_abstaining(),
            is_stalled: is_voter && self.is_stalled(self.known.me, now),
            supply: if is_voter { self.supply(common) } else { Supply::Ample },
            state: self.health.state(),
        }
    }

    /// Returns whether the vote of a disk is known to be suspended.
    pub(in crate::server) fn abstains(&self, disk: DiskId, now: Duration) -> bool {
        match disk == self.known.me {
            true => self.known.rollback.is_abstaining(),
            false => self.peers.fitness(disk, now).is_abstaining,
        }
    }

    /// Returns whether a disk is known to be of no use for a quorum at the moment. It is rolled back, full or
    /// hung, or is still missing committed entries.
    pub(in crate::server) fn is_stalled(&self, disk: DiskId, now: Duration) -> bool {
        if disk == self.known.me {
            return !self.may(Duty::Attest, now) || self.replica.is_missing_commits();
        }
        let fitness = self.peers.fitness(disk, now);
        fitness.is_abstaining || fitness.is_stalled
    }

    /// Returns how much space a disk is known to have.
    pub(in crate::server) fn supply_of(&self, disk: DiskId, common: &Common, now: Duration) -> Supply {
        if disk == self.known.me { self.supply(common) } else { self.peers.fitness(disk, now).supply }
    }

    /// Returns the state in which the replica of a disk is known to be.
    pub(in crate::server) fn state_of(&self, disk: DiskId, cx: &Cx) -> State {
        if disk == self.known.me {
            return self.health.state();
        }
        let reported = self.peers.fitness(disk, cx.now()).state;
        // A replica that hangs in a turn, such as the `apply` of a `Machine`, sends no reports.
        self.known.members.node(disk).map_or(reported, |node| reported.max(announced_state(cx, node)))
    }
}
