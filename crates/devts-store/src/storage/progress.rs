//! How far the disks of a store have got, as they are remembered outside of their Raft logs.
//!
//! A disk that was restored from an old copy looks like one that was merely offline. Only its peers can know
//! that it had got further, and they must still know that after a restart of their own. Likewise, a log whose
//! end was zeroed looks like one whose last write was torn, and only a record in another file can tell.
//!
//! The file `peers` has two sections, each of which is a hash (8 bytes) and a value in postcard. Format 1 has
//! only the first, with the [`PeerProgress`]. Format 2 appends the [`OwnProgress`], which earlier releases
//! ignore. Both are only lower bounds, so a missing or torn section counts as empty.

use super::record::{DiskId, Position, encode};
use crate::support::hash::hash_bytes;
use devts::rt::Disk;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;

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

/// What this node's own disk is known to have persisted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OwnProgress {
    /// A restore keeps the file, but gives the disk another id.
    pub(crate) disk: DiskId,
    pub(crate) committed: Progress,
    /// The last entry that the disk had from the leader of its current term. The node may have acknowledged
    /// it without learning of its commit. Only the leader of a later term can truncate it.
    pub(crate) tail: Position,
}

/// The contents of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Remembered {
    pub(crate) peers: PeerProgress,
    pub(crate) own: OwnProgress,
}

impl Remembered {
    pub(crate) fn nothing(me: DiskId) -> Remembered {
        Remembered::decode(&[], me)
    }

    /// Reads the file of the disk with the id `me`.
    pub(crate) fn load(disk: &dyn Disk, me: DiskId) -> Remembered {
        _ = disk.make_private(FILE); // a copy may have opened it to other users
        Remembered::decode(&disk.read(FILE).unwrap_or_default(), me)
    }

    /// The file is overwritten in place, so the end of a longer version can follow the sections.
    fn decode(mut file: &[u8], me: DiskId) -> Remembered {
        let peers = take_section(&mut file).unwrap_or_default();
        let own = take_section(&mut file).filter(|own: &OwnProgress| own.disk == me);
        Remembered { peers, own: own.unwrap_or(OwnProgress { disk: me, ..OwnProgress::default() }) }
    }

    fn encode(&self) -> Vec<u8> {
        let section = |body: Vec<u8>| [&hash_bytes(&body).to_le_bytes()[..], &body].concat();
        [section(encode(&self.peers)), section(encode(&self.own))].concat()
    }

    pub(crate) fn save(&self, disk: &dyn Disk) -> io::Result<()> {
        let file = disk.open(FILE)?;
        file.write_at(0, &self.encode())?;
        file.sync()
    }

    /// Returns whether the directory has ever held a replica.
    pub(crate) fn exists(disk: &dyn Disk) -> bool {
        disk.open_read_only(FILE).is_ok()
    }
}

fn take_section<T: DeserializeOwned>(file: &mut &[u8]) -> Option<T> {
    let (hash, body) = file.split_first_chunk::<8>()?;
    let (value, rest) = postcard::take_from_bytes(body).ok()?;
    *file = rest;
    (hash_bytes(&body[..body.len() - rest.len()]).to_le_bytes() == *hash).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::{OwnProgress, PeerProgress, Position, Progress, Remembered};

    const FORMAT_1: &[u8] = b"\x48\x77\x88\x1f\xa6\x65\x77\xa2\x01\x09\x02\x05";
    const OWN_SECTION: &[u8] = b"\x1c\x60\xfc\xec\x93\x38\x95\xf7\x07\x02\x04\x02\x06";

    fn without_own(disk: u64) -> Remembered {
        let peers = PeerProgress::from([(9, Progress { term: 2, index: 5 })]);
        Remembered { peers, own: OwnProgress { disk, ..OwnProgress::default() } }
    }

    #[test]
    fn progress_format_1_is_stable_and_a_torn_file_is_ignored() {
        assert_eq!(Remembered::decode(&[FORMAT_1, b"older"].concat(), 7), without_own(7));
        let torn = [&FORMAT_1[..FORMAT_1.len() - 1], b"\x06"].concat();
        assert_eq!(Remembered::decode(&torn, 7).peers, PeerProgress::new());
    }

    #[test]
    fn progress_format_2_extends_format_1_and_applies_only_to_its_disk() {
        let own = OwnProgress {
            disk: 7,
            committed: Progress { term: 2, index: 4 },
            tail: Position { term: 2, index: 6 },
        };
        let remembered = Remembered { own, ..without_own(7) };
        let file = [FORMAT_1, OWN_SECTION].concat();
        assert_eq!(remembered.encode(), file);
        assert_eq!(Remembered::decode(&file, 7), remembered);
        assert_eq!(Remembered::decode(&file, 8), without_own(8));
    }
}
