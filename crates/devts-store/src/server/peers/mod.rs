//! `Peers`: what a member and the other nodes of its store know about each other's disks.
//!
//! [`membership`] finds the peers, and [`quorum`] says which of them are present. They then exchange
//! [`reports`], which keep these invariants:
//!
//! * A node reports no progress that is not durable, or its peers would later take its disk for an old copy.
//! * A reopened disk reports no new progress to a peer until that peer has said what it remembers. A newer
//!   report would hide a rollback, which must start an [`abstention`].
//! * What a peer says about its [`fitness`] expires unless the peer repeats it.

pub(super) mod abstention;
pub(crate) mod consistency;
mod fitness;
mod introduction;
mod membership;
mod quorum;
pub(super) mod reports;

use crate::raft::message::Packet;
use crate::raft::replica::Replica;
use crate::storage::progress::{OwnProgress, Progress, Remembered};
use crate::storage::record::{DiskId, Position};
use devts_proto::sorted::SortedMap;
use reports::Exchange;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Peers {
    /// What the disk held when it was opened. `None` for a new disk, which has nothing to lose.
    opened_with: Option<Progress>,
    /// The part of `opened_with` that was committed, which the first report to each peer contains.
    first_report: Progress,
    durable: Progress,
    exchanges: SortedMap<DiskId, Exchange>,
    /// The last request for a vote that had to wait.
    held_vote: Option<Packet>,
    remembered: Remembered,
    has_unsaved_changes: bool,
    next_save: Duration,
}

impl Peers {
    pub(super) fn of_new_disk(remembered: Remembered) -> Peers {
        Peers { remembered, ..Peers::default() }
    }

    pub(super) fn of_reopened_disk(replica: &Replica, remembered: Remembered) -> Peers {
        let durable = replica.progress();
        let opened_with = Some(Progress { index: replica.last().index, ..durable });
        Peers { opened_with, first_report: durable, durable, remembered, ..Peers::default() }
    }

    /// Forgets the peers that have left the store.
    ///
    /// Such a peer may return, and is then asked again. It remembers what this process has reported since it
    /// opened the disk, so from now on the answers are compared with the current progress.
    fn retain_peers(&mut self, is_relevant: impl Fn(&DiskId) -> bool) {
        self.remembered.peers.retain(|disk, _| is_relevant(disk));
        let before = self.exchanges.len();
        self.exchanges.retain(|disk, _| is_relevant(disk));
        if self.exchanges.len() < before {
            self.opened_with = self.opened_with.map(|held| held.merged(self.durable));
            self.first_report = self.durable;
        }
    }

    pub(super) fn durable(&self) -> Progress {
        self.durable
    }

    pub(super) fn on_persisted(&mut self, progress: Progress, tail: Position) {
        self.durable = self.durable.merged(progress);
        let own = self.remembered.own;
        self.note(OwnProgress { committed: own.committed.merged(progress), tail: own.tail.max(tail), ..own });
    }

    /// Keeps a request for a vote until the next response to a report, which may allow the vote.
    fn hold_vote(&mut self, request: Packet) {
        self.held_vote = Some(request);
    }

    /// Forgets the progress that this disk has lost. If no replica had those entries, the notes would reveal
    /// the same loss at each start.
    fn forget_loss(&mut self, disk: DiskId) {
        self.note(OwnProgress { disk, committed: self.durable, tail: Position::default() });
    }

    /// Remembers the progress that a peer has reported, and returns what it had reported before.
    fn remember(&mut self, disk: DiskId, progress: Progress) -> Progress {
        let remembered = self.remembered.peers.entry(disk).or_default();
        let before = std::mem::replace(remembered, remembered.merged(progress));
        self.has_unsaved_changes |= *remembered != before;
        before
    }

    fn note(&mut self, own: OwnProgress) {
        self.has_unsaved_changes |= std::mem::replace(&mut self.remembered.own, own) != own;
    }
}
