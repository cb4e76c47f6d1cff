//! One host of the random test: a replica with its disk, driven as the server drives it.

use super::history::{History, Read};
use crate::raft::message::{Body, Packet};
use crate::raft::replica::{Packets, Replica};
use crate::storage::excerpt::Excerpt;
use crate::storage::record::{DiskId, Position, encode, read};
use devts::data::Found;
use std::collections::VecDeque;
use std::time::Duration;

/// The log size in bytes that triggers a checkpoint.
const MAX_LOG: usize = 1000;
const MAX_RETAINED_FILES: usize = 6;

#[derive(Default)]
pub(super) struct Host {
    /// `None` while the host is powered off.
    pub(super) replica: Option<Replica>,
    pub(super) disk: Disk,
    /// The files that are being read for lagging followers.
    reading: Vec<(DiskId, Excerpt)>,
    writing: Option<Write>,
    /// The reads that wait for a round.
    pub(super) reads: Vec<Read>,
}

struct Write {
    commit: Vec<u8>,
    checkpoint: Option<Vec<u8>>,
}

#[derive(Default)]
pub(super) struct Disk {
    journal: Found,
    /// The term, the vote and the log that a restart would find.
    term: u64,
    vote: Option<DiskId>,
    log: Excerpt,
    /// The files of the retained log. They can have gaps.
    retained: VecDeque<Excerpt>,
}

impl Disk {
    fn journal(&self) -> Found {
        Found { state: self.journal.state.clone(), commits: self.journal.commits.clone() }
    }

    /// Returns the replica that a host starts with.
    pub(super) fn recover(&self, id: DiskId) -> Replica {
        match read(self.journal(), None).unwrap() {
            Some(saved) => Replica::restart(id, saved, 0),
            None => Replica::new_store(id, [1, 2, 3].into()),
        }
    }

    fn store(&mut self, Write { commit, checkpoint }: Write) {
        self.journal.commits.push(commit.into());
        if let Some(state) = checkpoint {
            self.journal = Found { state: Some(state.into()), commits: Vec::new() };
        }
        let saved = read(self.journal(), None).unwrap().expect("the first write has a state").saved;
        self.term = saved.term;
        self.vote = saved.vote;
        self.log = Excerpt { after: saved.start, entries: saved.entries };
    }

    fn holds(&self, at: Position) -> bool {
        at.index <= self.log.after.index || self.log.positions().any(|held| held == at)
    }

    pub(super) fn check_term(&self, term: u64) {
        assert!(term <= self.term, "a message is sent in term {term}, which is not durable");
    }

    /// Checks that a power loss would not make a packet untrue. A leader may replace the entries of earlier
    /// terms.
    pub(super) fn check_promise(&self, packet: &Packet) {
        self.check_term(packet.term);
        if let Body::RequestVoteResponse { granted: true } = packet.body {
            assert!(packet.term < self.term || self.vote.is_some(), "a vote is granted, but not durable");
        }
        if let Body::AppendEntriesResponse { last, .. } = packet.body {
            assert!(last.term < self.term || self.holds(last), "{last:?} is acknowledged, but not durable");
        }
    }
}

impl Host {
    /// `is_stored` decides whether the write in progress has reached the disk.
    pub(super) fn lose_power(&mut self, is_stored: bool) {
        if let Some(write) = self.writing.take().filter(|_| is_stored) {
            self.disk.store(write);
        }
        *self = Host { disk: std::mem::take(&mut self.disk), ..Host::default() };
    }

    pub(super) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    pub(super) fn receive(&mut self, packet: Packet, history: &mut History) {
        let Some(replica) = &mut self.replica else { return };
        let before = replica.committed();
        if replica.receive(packet).expect("committed entries never conflict").is_some() {
            history.check_map(replica);
        }
        if replica.is_leader() && replica.other_voters().count() > 0 && replica.committed() > before {
            assert!(
                replica.committed() <= self.disk.log.last_index(),
                "a leader commits what it has not written"
            );
        }
    }

    pub(super) fn commit_early(&mut self, history: &mut History) {
        let Some(replica) = &mut self.replica else { return };
        let before = replica.committed();
        replica.commit_early(true);
        if replica.committed() > before {
            assert!(replica.committed() <= self.disk.log.last_index(), "an early commit is not durable");
            history.early_commits += 1;
        }
    }

    /// Extends the retained log, and serves the lagging followers from it.
    pub(super) fn catch_up(&mut self, history: &mut History, now: Duration) -> Packets {
        let Some(replica) = &mut self.replica else { return Packets::new() };
        let retained = &mut self.disk.retained;
        let after = retained.back().map_or(0, Excerpt::last_index).max(replica.log_start());
        retained.extend(replica.take_unretained(after, MAX_LOG / 8, MAX_LOG / 4));
        if retained.len() > MAX_RETAINED_FILES {
            retained.pop_front();
        }
        self.reading.drain(..).for_each(|(to, file)| replica.on_retained_read(to, Some(file)));
        let work = replica.catch_up(now, |index| retained.iter().find(|file| file.continues(index)).cloned());
        history.retained_reads += work.reads.len() as u64;
        self.reading = work.reads;
        work.packets
    }

    pub(super) fn write_if_needed(&mut self) {
        let Some(replica) = self.replica.as_mut().filter(|_| self.writing.is_none()) else { return };
        if replica.has_records() {
            let commit = replica.begin_write().into_commit().unwrap();
            let retained = self.disk.retained.back().map(Excerpt::last_index).filter(|_| replica.me() > 1);
            let checkpoint = replica.needs_checkpoint(MAX_LOG).then(|| encode(&replica.checkpoint(retained)));
            replica.trim_log(MAX_LOG / 4, MAX_LOG, retained.or(replica.needed_after(|disk| disk % 2 == 0)));
            self.writing = Some(Write { commit, checkpoint });
        }
    }

    pub(super) fn complete_write(&mut self) -> Packets {
        let Some((replica, write)) = self.replica.as_mut().zip(self.writing.take()) else {
            return Packets::new();
        };
        self.disk.store(write);
        replica.end_write()
    }

    /// Applies the committed entries, and returns the snapshots to send.
    pub(super) fn perform_effects(&mut self, history: &mut History) -> Packets {
        let Some(replica) = self.replica.as_mut().filter(|replica| replica.has_effects()) else {
            return Packets::new();
        };
        let effects = replica.take_effects();
        assert!(effects.lost_data.is_empty(), "no disk loses acknowledged entries in this test");
        while let Some(applied) = replica.apply_next(effects.commit) {
            assert!(self.disk.holds(applied.position), "{:?} is applied, but not durable", applied.position);
            history.check_entry(applied);
            history.check_map(replica);
            history.note_commit(replica);
        }
        effects.snapshots.into_iter().filter_map(|to| Some((to, replica.snapshot()?))).collect()
    }
}
