//! Disks that have less than they had: old copies, and disks that lost the end of their log.
//!
//! What a follower has lost it gets again from the leader, which has all of it. If nobody in office has it, the disk that still has it stops its node.

use super::{Replica, Round};
use crate::store::raft::convert::to_core;
use crate::store::raft::message::Packet;
use crate::store::storage::record::{DiskId, Position};
use noraft::{LogEntries, LogPosition, Message};

/// A leader has other entries than those that this replica knows as committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Conflict {
    /// The disk of the leader.
    pub(crate) with: DiskId,
    /// The index of an entry that differs.
    pub(crate) index: u64,
}

impl Replica {
    /// Compares what another replica has with the entries that are committed here.
    ///
    /// The terms of a log never decrease. So an entry before the begin of this log cannot have a later term than that.
    pub(super) fn compare(&self, list: &LogEntries, with: DiskId) -> Result<(), Conflict> {
        let (committed, own) = (self.committed(), self.raft.log().entries());
        let differs = |at: &LogPosition| match own.get_term(at.index) {
            _ if at.index.get() > committed => false,
            Some(term) => at.term != term,
            None => at.term > own.prev_position().term,
        };
        let mut places =
            std::iter::once(list.prev_position()).chain(list.iter_with_positions().map(|(at, _)| at));
        places.find(differs).map_or(Ok(()), |at| Err(Conflict { with, index: at.index.get() }))
    }

    /// A follower has answered a message of this round, and its log ends there. The core takes that for a late answer if the follower had more.
    /// But if the round began after the follower had acknowledged that, its disk has lost it.
    pub(super) fn answered(&mut self, from: DiskId, round: Round, last: Position) {
        let confirmed = self.confirmed.entry(from).or_default();
        *confirmed = round.max(*confirmed);
        let acknowledged = self.acknowledged.get(&from).copied().unwrap_or_default();
        if round.term == self.term() && last.index < self.matched(from) && round.number > acknowledged {
            self.refill(from, last);
        }
    }

    fn refill(&mut self, to: DiskId, last: Position) {
        if !self.repeat(to) {
            return;
        }
        let (entries, last) = (self.raft.log().entries(), to_core(last));
        let lost = match (entries.since(last), entries.get_term(last.index)) {
            (Some(lost), _) => Some(lost),
            // The follower removes its last entry, and answers again.
            (None, Some(term)) => Some(LogEntries::new(LogPosition { term, index: last.index })),
            (None, None) => None,
        };
        match lost.map(|lost| self.append(lost)) {
            Some(packet) => self.output.packets.push((to, packet)),
            None => _ = self.output.snapshots.insert(to),
        }
        if self.refilled.insert(to) {
            self.output.losers.insert(to);
        }
    }

    /// The message with which this leader sends entries.
    pub(super) fn append(&self, entries: LogEntries) -> Packet {
        let (from, commit_index) = (self.raft.id(), self.raft.commit_index());
        self.packet(&Message::AppendEntriesCall {
            from,
            term: self.raft.current_term(),
            commit_index,
            entries,
        })
    }
}
