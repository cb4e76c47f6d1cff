//! The decision to campaign, as functions of the replica and of what its peers have responded. The server
//! supplies the timer, the messages and the presence of peers.

use super::replica::Replica;
use super::timer::ElectionTimer;
use crate::storage::record::{Configuration, DiskId, Position};
use std::collections::BTreeSet;
use std::time::Duration;

/// Why a replica whose election timer has expired starts no pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    NoQuorum,
    /// See [`Replica::awaits_founder`].
    Founder,
    /// See [`Replica::awaits_entries`].
    MissingEntries,
}

impl Replica {
    /// Returns what keeps this replica from starting a pre-vote.
    pub(crate) fn obstacle(
        &self,
        is_present: impl Fn(DiskId) -> bool,
        timer: &ElectionTimer,
        now: Duration,
    ) -> Option<Obstacle> {
        if !self.is_quorum(is_present) {
            Some(Obstacle::NoQuorum)
        } else if self.awaits_founder() {
            Some(Obstacle::Founder)
        } else {
            self.awaits_entries(timer, now).then_some(Obstacle::MissingEntries)
        }
    }

    /// Returns whether this voter may not lead yet. Only the founder has the initial state or the backup, so
    /// no other voter may lead before it has received entries.
    pub(crate) fn awaits_founder(&self) -> bool {
        self.last().index == 0 && self.is_voter(self.me()) && self.founder() != self.me()
    }

    /// Returns whether committed entries that this replica is missing may still be on their way.
    ///
    /// It cannot win without them. On a slow link, the heartbeats are queued behind those entries, and
    /// deposing the leader would only restart their transfer.
    pub(crate) fn awaits_entries(&self, timer: &ElectionTimer, now: Duration) -> bool {
        self.is_missing_commits() && timer.awaits_entries(now)
    }

    /// Returns whether a candidate whose log ends at `last` should leave the election to another replica. A
    /// campaign that cannot succeed would still raise the term, and take votes from one that can.
    ///
    /// A voter with a more recent log is such a replica, if it has a quorum. A replica without a vote can
    /// tell only whether the candidate is missing committed entries.
    pub(crate) fn knows_better_candidate(&self, last: Position, is_present: impl Fn(DiskId) -> bool) -> bool {
        last < self.required_of_candidate() && (!self.is_voter(self.me()) || self.is_quorum(is_present))
    }
}

/// A voter's response in a pre-vote. A field is `None` if its query has failed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Opinion {
    /// Whether the voter is a working leader, or follows one.
    pub(crate) knows_leader: Option<bool>,
    /// See [`Replica::knows_better_candidate`].
    pub(crate) knows_better_candidate: Option<bool>,
}

/// The responses of one pre-vote so far.
#[derive(Debug)]
pub(crate) struct Tally {
    config: Configuration,
    /// This replica, and the voters that know no working leader.
    consenting: BTreeSet<DiskId>,
    /// Whether the presumed leader has responded that it still leads.
    pub(crate) is_leader_confirmed: bool,
    /// Whether a voter is a working leader, or follows one.
    is_leader_known: bool,
    has_better_candidate: bool,
}

impl Tally {
    pub(crate) fn new(replica: &Replica) -> Tally {
        Tally {
            config: replica.voters(),
            consenting: [replica.me()].into(),
            is_leader_confirmed: false,
            is_leader_known: false,
            has_better_candidate: false,
        }
    }

    pub(crate) fn count(&mut self, voter: DiskId, opinion: Opinion) {
        self.is_leader_known |= opinion.knows_leader == Some(true);
        self.has_better_candidate |= opinion.knows_better_candidate == Some(true);
        // Silence is no consent, because a node that is cut off hears nothing else.
        if opinion.knows_leader == Some(false) && opinion.knows_better_candidate.is_some() {
            self.consenting.insert(voter);
        }
    }

    /// Returns whether the pre-vote needs no further response.
    pub(crate) fn is_decided(&self) -> bool {
        self.has_leader() || self.has_quorum()
    }

    /// Returns whether the replica campaigns. The timer counts how often it defers to a better candidate.
    pub(crate) fn permits_campaign(&self, timer: &mut ElectionTimer) -> bool {
        !self.has_leader() && self.has_quorum() && timer.should_campaign(self.has_better_candidate)
    }

    fn has_leader(&self) -> bool {
        self.is_leader_confirmed || self.is_leader_known
    }

    fn has_quorum(&self) -> bool {
        self.config.is_quorum(|disk| self.consenting.contains(&disk))
    }
}
