//! Notices, from which a follower learns of a commit without responding.
//!
//! If the leader and one follower are a quorum, an entry of the current term is committed once both have
//! fsynced it. An *early* notice carries the end of the leader's durable log, so the follower can know of
//! that commit first.
//!
//! `docs/internals/store.md` has the argument for safety, under "Early commits".

use super::Replica;
use crate::raft::message::Notice;
use crate::storage::record::{DiskId, Position};

impl Replica {
    /// Returns the end of this leader's durable log, if a follower may commit up to there before it does.
    pub(crate) fn announceable_to(&self, follower: DiskId) -> Option<u64> {
        let durable = self.durability.end();
        let is_pair_a_quorum = || self.is_quorum(|disk| disk == self.me || disk == follower);
        (durable > self.durable_commit() && is_pair_a_quorum() && self.are_voters_stable()).then_some(durable)
    }

    /// Returns a notice for a follower, unless this replica does not lead in a durable term.
    pub(crate) fn notice_for(&mut self, follower: DiskId, is_early: bool) -> Option<Notice> {
        let leader = self.attestation().filter(|_| self.is_leader())?;
        let durable = is_early.then(|| self.announceable_to(follower)).flatten();
        if let Some(index) = durable {
            self.announced = Position { term: leader.term, index };
        }
        Some(Notice { leader, committed: self.durable_commit(), durable })
    }

    /// Returns the highest index in an early notice of this term.
    pub(super) fn announced(&self) -> u64 {
        if self.announced.term == self.term() { self.announced.index } else { 0 }
    }

    pub(crate) fn on_notice(&mut self, Notice { leader, committed, durable }: Notice) {
        if !self.shares_term_with(leader) {
            return;
        }
        self.commit_entry_of_this_term(committed.min(self.last().index));
        if let Some(index) = durable {
            self.announced = self.announced.max(Position { term: leader.term, index });
        }
    }

    /// Commits what the leader has announced and this follower has fsynced. Call it after each notice and
    /// each write. `may_vote` is false while the disk may have forgotten a later term.
    pub(crate) fn commit_early(&mut self, may_vote: bool) {
        let index = self.announced().min(self.durability.end());
        if index > self.committed() && !self.is_leader() && self.is_voter(self.me) && may_vote {
            self.commit_entry_of_this_term(index);
        }
    }

    /// Such an entry comes from the current leader, and so does the log before it.
    fn commit_entry_of_this_term(&mut self, index: u64) {
        if index > self.committed().max(self.applied) && self.position_at(index).term == self.term() {
            self.known_commit = index;
        }
    }
}

#[cfg(test)]
mod tests;
