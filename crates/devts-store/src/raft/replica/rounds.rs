//! Rounds, with which a leader confirms that its followers still respond to it.

use super::{Replica, Round};
use crate::raft::message::{Attestation, Echo, Ping};
use crate::storage::record::DiskId;
use devts_proto::sorted::SortedMap;
use std::collections::BTreeSet;

impl Replica {
    /// Returns the index that a read must see (ReadIndex). The replica must be [ready](Replica::is_ready),
    /// and the index is valid once a quorum has confirmed that it still led after the read had started.
    ///
    /// It covers all that a follower may have committed [early](super::notices), so its entry can still be
    /// lost in an election.
    pub(crate) fn read_index(&self) -> u64 {
        self.durable_commit().max(self.announced())
    }

    /// Starts a round with a heartbeat, and returns its number.
    pub(crate) fn begin_round(&mut self) -> u64 {
        self.raft.heartbeat();
        self.round += 1;
        self.round
    }

    /// Starts a round with a ping, which the caller sends. If that is lost, the next heartbeat stands in.
    pub(crate) fn ping(&mut self) -> Option<Ping> {
        let leader = self.attestation()?;
        self.round += 1;
        Some(Ping { leader, round: self.round })
    }

    /// Returns the response to a ping of this term.
    pub(crate) fn echo(&self, Ping { leader, round }: Ping) -> Option<Echo> {
        Some(Echo { follower: self.attestation().filter(|_| self.shares_term_with(leader))?, round })
    }

    pub(crate) fn on_echo(&mut self, Echo { follower, round }: Echo) {
        if self.shares_term_with(follower) {
            self.record_echo(follower.disk, Round { term: follower.term, number: round });
        }
    }

    pub(super) fn record_echo(&mut self, from: DiskId, round: Round) {
        let echoed = self.echoed.entry(from).or_default();
        *echoed = round.max(*echoed);
    }

    /// Returns `None` while a term, a vote or a snapshot waits for the disk.
    pub(crate) fn attestation(&self) -> Option<Attestation> {
        let attestation = Attestation { store_id: self.store_id(), disk: self.me, term: self.term() };
        self.durability.is_state_durable().then_some(attestation)
    }

    /// Returns whether this follower and this leader confirm a read as well as a round would.
    pub(crate) fn is_confirmed_by(&self, follower: Attestation) -> bool {
        self.shares_term_with(follower) && self.is_quorum(|disk| disk == self.me || disk == follower.disk)
    }

    pub(super) fn shares_term_with(&self, peer: Attestation) -> bool {
        peer.store_id == self.store_id() && peer.term == self.term()
    }

    /// Returns the highest round that a quorum has echoed in this term, or 0 if this replica does not lead.
    ///
    /// No later leader can have been elected before that round started: its election quorum would overlap
    /// with this one, and the common voter would have rejected our term.
    pub(crate) fn confirmed_round(&self) -> u64 {
        if self.is_leader() { self.round_of_quorum(&self.echoed) } else { 0 }
    }

    /// Returns the highest round of an append that a quorum has responded to. A ping can overtake appends.
    pub(crate) fn responded_round(&self) -> u64 {
        self.round_of_quorum(&self.responded)
    }

    fn round_of_quorum(&self, rounds: &SortedMap<DiskId, Round>) -> u64 {
        let term = self.term();
        let round = |id: &noraft::NodeId| match rounds.get(&id.get()) {
            _ if id.get() == self.me => u64::MAX,
            Some(round) if round.term == term => round.number,
            _ => 0,
        };
        // The lower median is the highest round that a majority has reached. An empty set, as outside of
        // joint consensus, imposes no bound.
        let majority = |set: &BTreeSet<noraft::NodeId>| {
            let mut rounds: Vec<u64> = set.iter().map(round).collect();
            rounds.sort_unstable();
            rounds.get(set.len().saturating_sub(1) / 2).copied().unwrap_or(u64::MAX)
        };
        let config = self.raft.config();
        majority(&config.voters).min(majority(&config.new_voters)).min(self.round)
    }

    /// Returns whether a follower has responded to an append of `round` or a later one in this term.
    pub(in crate::raft) fn has_responded(&self, disk: DiskId, round: u64) -> bool {
        self.responded.get(&disk).is_some_and(|echoed| *echoed >= Round { term: self.term(), number: round })
    }
}
