//! Detects and repairs disks that have lost acknowledged entries, such as old copies and disks that ignore
//! fsync.
//!
//! Raft assumes that this never happens. If the leader still has the entries, it sends them to the follower
//! again. If a leader was elected without them, the replica that still has them reports a [`Conflict`], and
//! its node stops instead of discarding committed data.

use super::{Replica, Round};
use crate::raft::convert::to_core;
use crate::raft::message::Packet;
use crate::storage::record::{DiskId, Position};
use noraft::{LogEntries, LogPosition, Message};

/// The leader's log conflicts with an entry that this replica knows to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Conflict {
    /// The disk of the leader.
    pub(crate) with: DiskId,
    /// The index of an entry that differs.
    pub(crate) index: u64,
}

impl Replica {
    /// Checks another replica's entries against those that are committed here.
    ///
    /// An entry before the start of our log cannot be compared directly. But terms never decrease along a
    /// log, so it conflicts if its term is higher than the term at our start.
    pub(super) fn check_committed(&self, list: &LogEntries, with: DiskId) -> Result<(), Conflict> {
        let committed = self.committed();
        let local = self.raft.log().entries();
        let differs = |at: &LogPosition| match local.get_term(at.index) {
            _ if at.index.get() > committed => false,
            Some(term) => at.term != term,
            None => at.term > local.prev_position().term,
        };
        let mut positions =
            std::iter::once(list.prev_position()).chain(list.iter_with_positions().map(|(at, _)| at));
        positions.find(differs).map_or(Ok(()), |at| Err(Conflict { with, index: at.index.get() }))
    }

    /// Records a follower's response to `round`, and checks whether the follower has lost data.
    ///
    /// If `last` is below the match index, `noraft` assumes that the response was delayed and ignores it. But
    /// if the round started after the follower had acknowledged that index, the response is fresh, and its
    /// disk has lost entries.
    pub(super) fn on_append_response(&mut self, from: DiskId, round: Round, last: Position) {
        self.record_echo(from, round);
        let responded = self.responded.entry(from).or_default();
        *responded = round.max(*responded);
        if self.is_leader() && round.term == self.term() {
            self.track_lagging(from, round, last);
        }
        let acknowledged = self.acknowledged.get(&from).copied().unwrap_or_default();
        if round.term == self.term() && last.index < self.matched(from) && round.number > acknowledged {
            self.repair(from, last);
        }
    }

    /// Resends the entries after `last`, unless the follower is lagging and gets them anyway. This bypasses
    /// `noraft`, whose match index never decreases.
    fn repair(&mut self, to: DiskId, last: Position) {
        if !self.start_catch_up(to) {
            return;
        }
        let entries = self.raft.log().entries();
        let last = to_core(last);
        let lost = match (entries.since(last), entries.get_term(last.index)) {
            (Some(lost), _) => Some(lost),
            // The follower's last entry conflicts with ours. An empty append at that index makes it drop the
            // entry and respond again.
            (None, Some(term)) => Some(LogEntries::new(LogPosition { term, index: last.index })),
            (None, None) => None,
        };
        if let Some(lost) = lost.filter(|_| !self.lagging.contains_key(&to)) {
            self.pending.push(to, self.append(lost));
        }
        if self.under_repair.insert(to) {
            self.pending.lost_data.insert(to);
        }
    }

    /// Builds an `AppendEntries` packet with these entries.
    pub(super) fn append(&self, entries: LogEntries) -> Packet {
        let from = self.raft.id();
        let commit_index = self.raft.commit_index();
        self.packet(&Message::AppendEntriesCall {
            from,
            term: self.raft.current_term(),
            commit_index,
            entries,
        })
    }
}
