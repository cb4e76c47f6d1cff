//! The side effects that a replica requests, and the order in which they must be performed.
//!
//! An [`Output`] has records to persist, and [`Effects`]: packets to send and entries to apply. Raft is only
//! safe if a vote or an acknowledgement survives a crash of its sender, so effects wait for their records.
//!
//! One exception lets a commit cost one fsync instead of two. If the records only extend the log, the leader
//! sends the new entries while it writes them, and any replica applies the entries that are already durable.
//! A leader that loses the new entries in a crash is like any node that has not received them.
//!
//! The leader must still count towards a quorum only with durable entries, but `noraft` counts its whole log.
//! While a write is in progress, a follower's response can therefore raise the commit index too early. That
//! index, and the end of a joint configuration that it may trigger, leave the replica only in the next
//! output, which is taken once the write has completed.

use super::Replica;
use crate::raft::convert::to_core;
use crate::raft::message::{Body, Packet};
use crate::raft::timer::extra_time;
use crate::storage::journal::Records;
use crate::storage::progress::Progress;
use crate::storage::record::{DiskId, DurableState, Position};
use std::collections::BTreeSet;
use std::time::Duration;

#[derive(Debug, Default)]
pub(crate) struct Output {
    /// The records to persist, as one group commit.
    pub(crate) records: Records,
    /// What can be done while the records are being written.
    pub(crate) during_write: Effects,
    /// What must wait until the records are durable.
    pub(crate) after_write: Effects,
}

#[derive(Debug, Default)]
pub(crate) struct Effects {
    pub(crate) packets: Vec<(DiskId, Packet)>,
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

/// What has accumulated since the last output was taken.
#[derive(Debug, Default)]
pub(super) struct Pending {
    pub(super) records: Records,
    /// Whether the records change the term or the vote.
    pub(super) has_vote: bool,
    pub(super) packets: Vec<(DiskId, Packet)>,
    pub(super) snapshots: BTreeSet<DiskId>,
    pub(super) lost_data: BTreeSet<DiskId>,
}

impl Replica {
    /// Returns whether there is anything to persist, send or apply.
    pub(crate) fn has_output(&self) -> bool {
        let Pending { records, packets, snapshots, .. } = &self.pending;
        !self.raft.actions().is_empty()
            || !records.is_empty()
            || !packets.is_empty()
            || !snapshots.is_empty()
            || self.committed() > self.applied
    }

    /// Takes the pending output. The records of the previous one must be durable.
    pub(crate) fn take_output(&mut self) -> Output {
        self.drain();
        let last = self.last();
        self.on_disk = std::mem::replace(&mut self.being_written, last);
        self.released_commit = self.committed();
        self.refresh_commit_index();
        let may_overlap = self.may_overlap_write();
        let Pending { records, packets, snapshots, lost_data, .. } = std::mem::take(&mut self.pending);
        self.count_records(&records);

        let commit = self.released_commit;
        let progress = self.progress();
        let tail = if last.term == progress.term { last } else { Position::default() };
        let mut after_write = Effects { packets, snapshots, lost_data, commit, progress, tail };
        let mut during_write = Effects::default();
        if may_overlap {
            let is_append = |(_, packet): &mut (_, Packet)| matches!(packet.body, Body::AppendEntries { .. });
            during_write.packets = after_write.packets.extract_if(.., is_append).collect();
            during_write.commit = commit;
        }
        Output { records, during_write, after_write }
    }

    /// Gives the current commit index to the appends that have waited for the previous write.
    ///
    /// A follower acts on a new commit index only between its writes. If the index arrived after the append,
    /// the follower's callers would wait for the fsync of entries that do not concern them.
    ///
    /// The index is capped at `after`, up to which a follower that accepts the append has the leader's log.
    /// An append of an earlier term is left unchanged, because its log may have been overwritten since.
    fn refresh_commit_index(&mut self) {
        let term = self.term();
        for (_, packet) in self.pending.packets.iter_mut().filter(|(_, packet)| packet.term == term) {
            if let Body::AppendEntries { after, commit, .. } = &mut packet.body {
                *commit = self.released_commit.min(after.index).max(*commit);
            }
        }
    }

    /// Returns the index up to which this replica may have applied its log, given whether the records of the
    /// last output are durable yet. That is the end of the durable log, unless a snapshot is beyond it.
    pub(crate) fn applicable(&self, is_output_durable: bool) -> u64 {
        let durable = if is_output_durable { self.being_written } else { self.on_disk };
        durable.index.max(self.installed)
    }

    /// Returns whether the pending records only extend the durable log, beyond all committed entries. The
    /// last condition fails on a follower that is behind, and on a leader that is the only voter.
    fn may_overlap_write(&self) -> bool {
        let Pending { records, has_vote, .. } = &self.pending;
        !records.is_empty()
            && records.state.is_none()
            && !has_vote
            && self.raft.log().entries().contains(to_core(self.on_disk))
            && self.committed() <= self.on_disk.index
    }

    /// Returns how much longer than usual the write of these records may take, because of large entries.
    pub(crate) fn extra_time_for_write(&self, records: &Records) -> Duration {
        if extra_time(records.encoded.len()).is_zero() {
            return Duration::ZERO;
        }
        let written = self.proposals.lens().rev().take_while(|(index, _)| *index > self.on_disk.index);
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
