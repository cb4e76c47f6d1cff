//! The file in which a node keeps its [`Roster`].
//!
//! | bytes | content |
//! |---|---|
//! | 13 | `devts roster` and a line feed |
//! | 1 | the format, which is 1 |
//! | any | the roster, in the text of its announcement |
//! | 4 | the CRC-32C of all bytes before it, little endian |

use super::Roster;
use crate::data::DataError;
use crate::data::directory::{Locked, create};
use crate::data::names::{ROSTER, TAKE_OVER};
use devts_rt::Disk;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Weak};

const MAGIC: &[u8] = b"devts roster\n";
const FORMAT: u8 = 1;

#[derive(Clone)]
pub(crate) struct RosterFile {
    pub(in crate::data) disk: Arc<dyn Disk>,
    /// A write holds the directory's lock, so that it never overwrites the file of the next process.
    pub(in crate::data) lock: Weak<Locked>,
}

impl RosterFile {
    /// Reads the roster of a locked directory, which is empty if there is no file. This blocks.
    ///
    /// A directory that is being taken over loses its roster, because that may name the nodes of another
    /// cluster or kind, or their earlier ids.
    pub(crate) fn read(disk: &dyn Disk) -> Result<Roster, DataError> {
        let read = match disk.read(ROSTER) {
            Ok(_) if disk.read(TAKE_OVER).is_ok() => disk.remove(ROSTER),
            Ok(file) => return decode(&file),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        };
        read.map(|()| Roster::default()).map_err(DataError::io(format!("`{ROSTER}`")))
    }

    /// Replaces the file atomically, unless the journal has been closed. This blocks.
    pub(crate) fn save(&self, roster: &Roster) -> io::Result<()> {
        let Some(_locked) = self.lock.upgrade() else { return Ok(()) };
        create(&*self.disk, ROSTER, &encode(roster)).map(drop)
    }
}

fn encode(roster: &Roster) -> Vec<u8> {
    let mut file = [MAGIC, &[FORMAT], roster.encode().as_bytes()].concat();
    file.extend(crc32c::crc32c(&file).to_le_bytes());
    file
}

fn decode(file: &[u8]) -> Result<Roster, DataError> {
    let damaged = || DataError::Damaged { file: ROSTER.into(), at: 0 };
    let (content, checksum) = file.split_last_chunk().ok_or_else(damaged)?;
    let is_intact = crc32c::crc32c(content).to_le_bytes() == *checksum;
    match content.strip_prefix(MAGIC).filter(|_| is_intact) {
        Some([FORMAT, text @ ..]) => str::from_utf8(text).ok().and_then(Roster::decode).ok_or_else(damaged),
        Some([format, ..]) => Err(DataError::Newer { format: format!("{format} of `{ROSTER}`") }),
        _ => Err(damaged()),
    }
}

#[cfg(test)]
mod tests {
    use super::{DataError, decode, encode};

    /// Directories of 0.2.0 contain these bytes.
    const FORMAT_1: &[u8] = b"devts roster\n\x011800000000000000 1 1,2,ab54a98ceb1f0ad2 7\x7b\x3c\x0c\x07";

    #[test]
    fn format_1_has_fixed_bytes() {
        let roster = decode(FORMAT_1).unwrap();
        assert_eq!(roster.len(), 3);
        assert_eq!(encode(&roster), FORMAT_1);
    }

    #[test]
    fn every_damaged_byte_and_every_truncation_is_reported() {
        for at in 0..FORMAT_1.len() {
            let mut flipped = FORMAT_1.to_vec();
            flipped[at] ^= 1;
            for file in [&flipped[..], &FORMAT_1[..at]] {
                assert!(matches!(decode(file), Err(DataError::Damaged { .. })), "byte {at}");
            }
        }
    }
}
