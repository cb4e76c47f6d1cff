//! How far the disks of a store have got, as their peers remember it.
//!
//! A disk that was restored from an old copy looks like one that was merely offline. Only its peers can know
//! that it had got further, and they must still know that after a restart of their own.
//!
//! The file `peers` is format 1: a hash of the rest (8 bytes), and the map in postcard. It is only a lower
//! bound, so it is never fsynced, and a missing or torn file counts as empty.

use super::record::{DiskId, encode};
use crate::support::hash::hash_bytes;
use devts::rt::Disk;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const FILE: &str = "peers";

/// What a disk has persisted. Neither field ever decreases on a disk that keeps its data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub(crate) term: u64,
    /// The Raft log reaches at least this index. Uncommitted entries do not count, because a leader can
    /// truncate them.
    pub(crate) index: u64,
}

impl Progress {
    /// Returns the greater value of each field.
    pub(crate) fn merged(self, other: Progress) -> Progress {
        Progress { term: self.term.max(other.term), index: self.index.max(other.index) }
    }
}

/// The last known progress of each peer's disk.
pub(crate) type PeerProgress = BTreeMap<DiskId, Progress>;

pub(crate) fn load(disk: &dyn Disk) -> PeerProgress {
    disk.read(FILE).ok().and_then(|file| decode(&file)).unwrap_or_default()
}

fn decode(file: &[u8]) -> Option<PeerProgress> {
    let (hash, body) = file.split_first_chunk::<8>()?;
    let (peers, rest) = postcard::take_from_bytes(body).ok()?;
    // The file is overwritten in place, so the end of a longer version can follow.
    (hash_bytes(&body[..body.len() - rest.len()]).to_le_bytes() == *hash).then_some(peers)
}

/// Errors are ignored, because the journal reports a failing disk.
pub(crate) fn save(disk: &dyn Disk, peers: &PeerProgress) {
    let body = encode(peers);
    let content = [&hash_bytes(&body).to_le_bytes()[..], &body].concat();
    _ = disk.open(FILE).and_then(|file| file.write_at(0, &content));
}

#[cfg(test)]
mod tests {
    use super::{PeerProgress, Progress, decode};

    const FORMAT_1: &[u8] = b"\x48\x77\x88\x1f\xa6\x65\x77\xa2\x01\x09\x02\x05";

    #[test]
    fn progress_format_1_is_stable_and_a_torn_file_is_ignored() {
        let peers = PeerProgress::from([(9, Progress { term: 2, index: 5 })]);
        assert_eq!(decode(&[FORMAT_1, b"older"].concat()), Some(peers));
        assert_eq!(decode(&[&FORMAT_1[..FORMAT_1.len() - 1], b"\x06"].concat()), None);
    }
}
