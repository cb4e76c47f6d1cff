//! The latest digest of a node's state, on its disk.
//!
//! A node that has not stopped gracefully replays its last commands, possibly with another binary. It starts
//! only if that reproduces this sample.
//!
//! The file has format 1: that number in one byte, the CRC-32C of the rest (4 bytes), and [`StoredSample`] in
//! CBOR. It is overwritten in place. A missing or damaged file only skips the check, so deleting it is how an
//! operator accepts a replay.

use crate::storage::checked_file;
use crate::storage::record::{DiskId, Position};
use devts::data::DataError;
use devts::rt::Disk;
use serde::{Deserialize, Serialize};
use std::io;

pub(crate) const FILE: &str = "devts.sample";
const FORMAT: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredSample {
    /// A restore gives the directory a new disk id, which makes the sample void.
    pub(crate) disk: DiskId,
    /// An entry at or after `index` that the node had applied. A Raft log with this entry has the commands
    /// that the sample is about, and they are committed.
    pub(crate) applied: Position,
    /// The command after which the sample was taken.
    pub(crate) index: u64,
    /// The fingerprint of the state's schema. An added field changes the digest, but not the state.
    pub(crate) schema: u64,
    /// See [`Digest::content`](super::digest::Digest::content).
    pub(crate) content: u64,
}

impl StoredSample {
    /// Reads the sample of the disk with this id. This blocks.
    pub(crate) fn load(disk: &dyn Disk, id: DiskId) -> Result<Option<StoredSample>, DataError> {
        Ok(checked_file::read::<StoredSample>(disk, FILE, FORMAT)?.filter(|sample| sample.disk == id))
    }

    /// This blocks.
    pub(crate) fn save(&self, disk: &dyn Disk) -> io::Result<()> {
        let bytes = checked_file::encode(FORMAT, self);
        let file = disk.open(FILE)?;
        let is_new = file.size()? == 0;
        file.write_at(0, &bytes)?;
        file.set_len(bytes.len() as u64)?;
        file.sync()?;
        if is_new { disk.sync() } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All future releases must be able to read these bytes.
    #[test]
    fn sample_format_1_is_stable() {
        let body = b"\xa5\x64disk\x07\x67applied\xa2\x64term\x02\x65index\x0a\x65index\x09\x66schema\x03\x67content\x04";
        let file = [&[1][..], &crc32c::crc32c(body).to_le_bytes(), body].concat();
        let applied = Position { term: 2, index: 10 };
        let sample = StoredSample { disk: 7, applied, index: 9, schema: 3, content: 4 };
        assert_eq!(checked_file::decode(FORMAT, &file), Some(sample));
        assert_eq!(checked_file::encode(FORMAT, &sample), file);
    }
}
