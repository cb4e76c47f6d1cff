//! The side effects that a replica requests: records to write, packets to send, and entries to apply.
//!
//! The caller may ask for packets and [`Effects`] at any time, also during a write, and gets only what is
//! safe then. A vote or an acknowledgement is a *promise* that must survive a crash of its sender, so it
//! waits for all records before it. An append promises nothing, and waits only for the term and the vote.
//!
//! `docs/internals/store.md` has the argument for safety, under "What waits for the disk".

use super::{MAX_APPEND, Replica};
use crate::raft::message::{Body, Packet};
use crate::raft::timer::extra_time;
use crate::storage::excerpt::payload_len;
use crate::storage::journal::Records;
use crate::storage::progress::Progress;
use crate::storage::record::{DiskId, DurableState, Position};
use std::collections::BTreeSet;
use std::time::Duration;

/// Packets with their receivers.
pub(crate) type Packets = Vec<(DiskId, Packet)>;

#[derive(Debug, Default)]
pub(crate) struct Effects {
    /// The followers that need a snapshot.
    pub(crate) snapshots: BTreeSet<DiskId>,
    /// The followers that have lost acknowledged entries and are being repaired.
    pub(crate) lost_data: BTreeSet<DiskId>,
    /// Entries up to this index can be applied.
    pub(crate) commit: u64,
    /// What the disk is known to hold.
    pub(crate) progress: Progress,
    /// See [`OwnProgress::tail`](crate::storage::progress::OwnProgress::tail).
    pub(crate) tail: Position,
}

/// What the caller has not taken yet.
#[derive(Debug, Default)]
pub(super) struct Pending {
    pub(super) records: Records,
    pub(super) appends: Packets,
    /// How many of the first appends were left when packets were last taken.
    pub(super) held: usize,
    /// The other packets. They wait for `records`, and for the write in progress.
    pub(super) promises: Packets,
    pub(super) snapshots: BTreeSet<DiskId>,
    pub(super) lost_data: BTreeSet<DiskId>,
    /// Whether the disk holds more than the last [`Effects`] have reported.
    pub(super) has_progress: bool,
}

impl Pending {
    pub(super) fn push(&mut self, to: DiskId, mut packet: Packet) {
        if matches!(packet.body, Body::AppendEntries { .. }) {
            let earlier = self.appends.iter_mut().rfind(|(receiver, _)| *receiver == to);
            if !earlier.is_some_and(|(_, earlier)| merge_appends(earlier, &mut packet)) {
                self.appends.push((to, packet));
            }
            return;
        }
        // A response to an append says all that the one before it does, and both would leave together.
        let is_response = |packet: &Packet| matches!(packet.body, Body::AppendEntriesResponse { .. });
        self.promises.pop_if(|(receiver, last)| *receiver == to && is_response(last) && is_response(&packet));
        self.promises.push((to, packet));
    }
}

/// Moves an append into the one that it continues, if both fit into one message, and returns whether it has.
/// A follower would otherwise fsync the first one alone.
fn merge_appends(earlier: &mut Packet, later: &mut Packet) -> bool {
    if earlier.term == later.term
        && let Body::AppendEntries { after, entries, commit, round } = &mut earlier.body
        && let Body::AppendEntries { after: end, entries: more, commit: later_commit, round: later_round } =
            &mut later.body
        && after.index + entries.len() as u64 == end.index
        && entries.iter().chain(&*more).map(payload_len).sum::<usize>() <= MAX_APPEND
    {
        entries.append(more);
        *commit = (*commit).max(*later_commit);
        *round = *later_round;
        return true;
    }
    false
}

impl Replica {
    /// Returns whether there may be anything to write, send or apply.
    pub(crate) fn has_output(&self) -> bool {
        !self.pending.records.is_empty() || self.has_packets() || self.has_effects()
    }

    /// Returns whether there are records to write.
    pub(crate) fn has_records(&mut self) -> bool {
        self.drain();
        !self.pending.records.is_empty()
    }

    /// Takes the records for one group commit. The previous write must have completed.
    pub(crate) fn begin_write(&mut self) -> Records {
        self.drain();
        self.durability.begin_write(self.last().index);
        self.promises_of_write = std::mem::take(&mut self.pending.promises);
        let records = std::mem::take(&mut self.pending.records);
        self.count_records(&records);
        records
    }

    /// Called once those records are durable. Returns the packets that have waited for them.
    pub(crate) fn end_write(&mut self) -> Packets {
        self.durability.end_write();
        self.pending.has_progress = true;
        self.count_early_acknowledgements();
        std::mem::take(&mut self.promises_of_write)
    }

    /// Returns whether [`take_packets`](Replica::take_packets) may return any.
    pub(crate) fn has_packets(&self) -> bool {
        !self.raft.actions().is_empty() || !self.pending.appends.is_empty() || self.has_due_promises()
    }

    fn has_due_promises(&self) -> bool {
        !self.pending.promises.is_empty() && self.pending.records.is_empty() && !self.durability.is_writing()
    }

    /// Returns whether this leader has appended entries since its packets were last taken.
    pub(crate) fn has_unsent_entries(&self) -> bool {
        self.is_leader() && self.last().index > self.sent_until
    }

    /// Returns the number of the unsent entries, and their size in bytes.
    pub(crate) fn unsent(&self) -> (usize, usize) {
        (self.last().index.saturating_sub(self.sent_until) as usize, self.unsent_bytes)
    }

    pub(crate) fn is_writing(&self) -> bool {
        self.durability.is_writing()
    }

    pub(crate) fn has_sent_unwritten_entries(&self) -> bool {
        self.sent_until > self.durability.end()
    }

    /// Returns whether this leader has sent entries that it has not committed.
    pub(crate) fn is_committing(&self) -> bool {
        self.sent_until > self.durable_commit()
    }

    /// Returns whether an append for this follower was left when packets were last taken.
    pub(crate) fn has_held_append(&self, follower: DiskId) -> bool {
        let Pending { appends, held, .. } = &self.pending;
        appends.iter().take(*held).any(|(to, _)| *to == follower)
    }

    /// Returns whether a follower has all committed entries, apart from those that wait to be sent to it.
    pub(crate) fn keeps_up(&self, follower: DiskId) -> bool {
        let sent_until = match self.pending.appends.iter().find(|(to, _)| *to == follower) {
            Some((_, Packet { body: Body::AppendEntries { after, .. }, .. })) => after.index,
            _ => self.sent_until,
        };
        self.matched(follower) >= self.committed().min(sent_until)
    }

    /// Takes the packets that may be sent now. Appends stay pending unless `is_due` accepts their receiver.
    pub(crate) fn take_packets(&mut self, is_due: impl Fn(DiskId) -> bool) -> Packets {
        self.drain();
        if !self.durability.is_state_durable() {
            return Packets::new();
        }
        self.sent_until = self.last().index;
        self.unsent_bytes = 0;
        self.refresh_commit_index();
        let mut packets = Packets::from_iter(self.pending.appends.extract_if(.., |(to, _)| is_due(*to)));
        self.pending.held = self.pending.appends.len();
        if self.has_due_promises() {
            packets.append(&mut self.pending.promises);
        }
        packets
    }

    pub(crate) fn has_effects(&self) -> bool {
        let Pending { snapshots, lost_data, has_progress, .. } = &self.pending;
        *has_progress
            || self.durable_commit() > self.applied
            || !snapshots.is_empty()
            || !lost_data.is_empty()
    }

    /// Takes the effects that may be performed now.
    pub(crate) fn take_effects(&mut self) -> Effects {
        self.released_commit = self.durable_commit();
        let commit = self.released_commit;
        let Some(end) = self.durable_end() else { return Effects { commit, ..Effects::default() } };
        let term = self.term();
        self.pending.has_progress = false;
        Effects {
            snapshots: std::mem::take(&mut self.pending.snapshots),
            lost_data: std::mem::take(&mut self.pending.lost_data),
            commit,
            progress: Progress { term, index: commit.max(self.applied) },
            tail: if end.term == term { end } else { Position::default() },
        }
    }

    /// Returns the commit index that this replica may act on, and tell others.
    pub(crate) fn durable_commit(&self) -> u64 {
        match self.durability.is_state_durable() {
            true => self.committed().min(self.durability.end()),
            false => self.released_commit,
        }
    }

    /// Returns the last durable position, or `None` while a term, a vote or a snapshot waits for the disk.
    pub(super) fn durable_end(&self) -> Option<Position> {
        self.durability.is_state_durable().then(|| self.position_at(self.durability.end()))
    }

    /// Returns a follower's response that acknowledges only its durable entries, and so need not wait for the
    /// write in progress. The leader will take the other entries for lost, so this is only for slow writes.
    pub(crate) fn response_during_write(&self) -> Option<(DiskId, Packet)> {
        let leader = self.leader().filter(|_| !self.is_leader() && self.leader_round.term == self.term())?;
        let body = Body::AppendEntriesResponse { last: self.durable_end()?, round: self.leader_round.number };
        Some((leader, self.packet_with(body)))
    }

    /// Gives the current commit index to the appends that have waited, which saves a message of its own.
    ///
    /// The index is capped at the end of the append, up to which its receiver then has the leader's log.
    /// An append of an earlier term is left unchanged, because its log may have been overwritten since.
    fn refresh_commit_index(&mut self) {
        let term = self.term();
        let current = self.durable_commit();
        for (_, packet) in self.pending.appends.iter_mut().filter(|(_, packet)| packet.term == term) {
            if let Body::AppendEntries { after, entries, commit, .. } = &mut packet.body {
                *commit = current.min(after.index + entries.len() as u64).max(*commit);
            }
        }
    }

    /// Returns the index up to which this replica may have applied its log. That is the end of the durable
    /// log, unless a snapshot is beyond it.
    pub(crate) fn applicable(&self) -> u64 {
        self.durability.end().max(self.installed)
    }

    /// Returns how much longer than usual the write of these records may take, because of large entries.
    pub(crate) fn extra_time_for_write(&self, records: &Records) -> Duration {
        if extra_time(records.encoded.len()).is_zero() {
            return Duration::ZERO;
        }
        let written = self.proposals.lens().rev().take_while(|(index, _)| *index > self.durability.end());
        written.map(|(_, len)| extra_time(len)).sum()
    }

    /// Updates the size of the records since the last checkpoint.
    fn count_records(&mut self, records: &Records) {
        if records.streamed_state().is_some() {
            self.since_checkpoint = 0;
        } else if let Some(DurableState { map, .. }) = &records.state {
            self.since_checkpoint += map.bytes() + map.machine.state_len();
        }
        self.since_checkpoint += records.encoded.len();
    }
}
