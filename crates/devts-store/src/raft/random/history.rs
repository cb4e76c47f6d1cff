//! What all replicas of the random test have done, against which each further step is checked.

use crate::raft::liveness::Committed;
use crate::raft::message::{Body, Packet};
use crate::raft::replica::{Applied, Effect, Replica};
use crate::storage::record::{DiskId, encode};
use crate::support::hash::hash_bytes;
use std::collections::BTreeMap;

/// A read at a leader.
pub(super) struct Read {
    pub(super) term: u64,
    pub(super) round: u64,
    pub(super) index: u64,
    /// The highest index that any replica had applied when the read started.
    pub(super) seen: u64,
}

#[derive(Default)]
pub(super) struct History {
    entries: BTreeMap<u64, (u64, Effect)>,
    /// A hash of the map after each entry.
    maps: BTreeMap<u64, u64>,
    leaders: BTreeMap<u64, DiskId>,
    committed: Committed,
    pub(super) reads: u64,
    pub(super) retained_reads: u64,
    pub(super) early_commits: u64,
}

impl History {
    /// Returns the highest index that any replica has applied.
    pub(super) fn seen(&self) -> u64 {
        self.entries.last_key_value().map_or(0, |(index, _)| *index)
    }

    /// Returns the last entry that any replica has applied, and its configuration.
    pub(super) fn committed(&self) -> &Committed {
        &self.committed
    }

    /// Called whenever a replica has applied an entry.
    pub(super) fn note_commit(&mut self, replica: &Replica) {
        if replica.applied() > self.committed.position.index
            && let Some(Packet { body: Body::InstallSnapshot { at, voters, .. }, .. }) = replica.snapshot()
        {
            self.committed = Committed { position: at, config: voters };
        }
    }

    pub(super) fn check_entry(&mut self, Applied { position, effect, .. }: Applied) {
        let entry = (position.term, effect);
        let known = self.entries.entry(position.index).or_insert_with(|| entry.clone());
        assert_eq!(*known, entry, "two different entries were committed at {}", position.index);
    }

    pub(super) fn check_map(&mut self, replica: &Replica) {
        let hash = hash_bytes(&encode(replica.map()));
        let known = *self.maps.entry(replica.applied()).or_insert(hash);
        assert_eq!(known, hash, "two maps differ after entry {}", replica.applied());
    }

    pub(super) fn check_read(&mut self, index: u64, seen: u64) {
        assert!(index >= seen, "a read misses entry {seen}");
        self.reads += 1;
    }

    /// Checks the leader of a term, and the reads whose round it has confirmed.
    pub(super) fn check_leader(&mut self, replica: &Replica, reads: &mut Vec<Read>) {
        // A single voter leads before its term is durable, and may forget that term.
        if replica.is_leader() && replica.attestation().is_some() {
            let leader = *self.leaders.entry(replica.term()).or_insert(replica.me());
            assert_eq!(leader, replica.me(), "term {} has two leaders", replica.term());
        }
        reads.retain(|read| replica.is_leader() && read.term == replica.term());
        if !reads.is_empty() {
            let confirmed = replica.confirmed_round();
            for read in reads.extract_if(.., |read| read.round <= confirmed) {
                self.check_read(read.index, read.seen);
            }
        }
    }
}
