//! The position that a disk machine stores with its data.
//!
//! Format 1 is the byte 1, [`FilePosition`] in postcard, and the CRC-32C of both, little endian.

use crate::storage::record::{DiskId, encode};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const FORMAT: u8 = 1;

/// Which commands the files of a machine contain. The default is that of files which belong to no store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FilePosition {
    /// The disk that founded the store. Unlike the id of the store, it is known before the store exists.
    pub(crate) founder: Option<DiskId>,
    /// The index of the last command, or 0 before the first one.
    pub(crate) index: u64,
    /// The random id of the last command, which distinguishes it from a command with the same index in
    /// another history.
    pub(crate) id: u64,
    /// The time of the last command.
    pub(crate) time: Duration,
}

impl FilePosition {
    /// Returns whether the files have all commands of the store of `founder` up to `index`.
    pub(crate) fn covers(self, founder: DiskId, index: u64) -> bool {
        self.founder == Some(founder) && self.index >= index
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let mut bytes = encode(&(FORMAT, self));
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<FilePosition, String> {
        let intact =
            bytes.split_last_chunk().filter(|(body, sum)| crc32c::crc32c(body).to_le_bytes() == **sum);
        match intact.and_then(|(body, _)| body.split_first()) {
            Some((&FORMAT, body)) => postcard::from_bytes(body).map_err(|error| error.to_string()),
            Some((format, _)) => {
                Err(format!("a newer release of devts has written its position in format {format}"))
            }
            None => {
                Err("`applied` must return the bytes of a position unchanged, or `None` for new files".into())
            }
        }
    }
}
