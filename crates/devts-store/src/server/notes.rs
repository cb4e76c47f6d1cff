//! Persists what a node has learned about its store outside of the Raft log.
//!
//! The file has format 1: that number in one byte, the CRC-32C of the rest (4 bytes), and [`Notes`] in
//! CBOR. It is replaced atomically. Peers exchange its contents, so a node whose file is missing or damaged
//! learns them again.

use super::common::Directory;
use super::context::Cx;
use super::known::Known;
use super::member::Member;
use crate::machine::format::encode;
use crate::machine::vocabulary::Established;
use crate::rules::rival::Rival;
use crate::storage::record::DiskId;
use crate::support::logging::warn_throttled;
use devts::codecs::Codec;
use devts::data::DataError;
use devts::rt::Disk;
use devts::toolkit::unblock_disk;
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::notes";

const FILE: &str = "devts.notes";
const PARTIAL_FILE: &str = "devts.notes.partial";
const FORMAT: u8 = 1;
/// The delay before a failed write is retried.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Notes {
    /// A restore gives the directory a new disk id, which makes the notes void.
    disk: DiskId,
    pub(super) established: Established,
    pub(super) rival: Option<Rival>,
}

impl Notes {
    /// Reads the notes of the disk with this id. This blocks.
    pub(super) fn load(disk: &dyn Disk, id: DiskId) -> Result<Option<Notes>, DataError> {
        _ = disk.make_private(FILE); // a copy may have opened it to other users
        match disk.read(FILE) {
            Ok(file) => Ok(Notes::decode(&file).filter(|notes| notes.disk == id)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(source) => Err(DataError::Io { file: FILE.into(), source }),
        }
    }

    fn decode(file: &[u8]) -> Option<Notes> {
        let (checksum, body) = file.strip_prefix(&[FORMAT])?.split_first_chunk()?;
        Codec::Cbor.decode(body).ok().filter(|_| crc32c::crc32c(body).to_le_bytes() == *checksum)
    }

    fn encode(&self) -> Vec<u8> {
        let body = encode(self).expect("numbers and names always encode");
        [&[FORMAT][..], &crc32c::crc32c(&body).to_le_bytes(), &body].concat()
    }

    fn save(&self, disk: &dyn Disk) -> io::Result<()> {
        let file = disk.open(PARTIAL_FILE)?;
        file.set_len(0)?;
        file.write_at(0, &self.encode())?;
        file.sync()?;
        disk.rename(PARTIAL_FILE, FILE)?;
        disk.sync()
    }
}

/// Identifies the contents of the notes, and is cheap to compare on every tick.
type Revision = (DiskId, u32, Option<Rival>);

fn revision(known: &Known) -> Revision {
    (known.me, known.vocabulary.checksum(), known.rival.clone())
}

/// Outlasts the phases, so that two writes of the file never overlap.
#[derive(Debug, Default)]
pub(super) struct NoteWriter {
    saved: Option<Revision>,
    /// `Duration::MAX` during a write.
    next_write: Duration,
}

impl NoteWriter {
    /// Starts over with a disk that this process has not opened before, and the notes that it has.
    pub(super) fn start_over(&mut self, known: &Known, stored: Option<Notes>) {
        let is_saved =
            *known.vocabulary.established() == stored.map(|notes| notes.established).unwrap_or_default();
        self.saved = is_saved.then(|| revision(known));
    }

    /// Writes the notes in the background if they have changed.
    pub(super) fn save_if_due(&mut self, member: &Member, directory: &Directory, cx: &Cx) {
        let known = &member.known;
        let revision = revision(known);
        let is_due = self.saved.as_ref() != Some(&revision) && cx.now() >= self.next_write;
        if !is_due || member.replica.applied() == 0 || member.is_journal_full() {
            return;
        }
        self.next_write = Duration::MAX;
        let established = known.vocabulary.established().clone();
        let notes = Notes { disk: known.me, established, rival: known.rival.clone() };
        let disk = directory.disk.clone();
        cx.then(unblock_disk(cx, move || notes.save(&*disk)), move |server, cx, saved| {
            server.common.note_writer = match saved {
                Ok(()) => NoteWriter { saved: Some(revision), next_write: cx.now() },
                Err(error) => {
                    let text = format!("cannot write `{FILE}`, retrying: {error}");
                    warn_throttled(cx, LOG_TARGET, "notes", text);
                    NoteWriter { saved: None, next_write: cx.now() + RETRY }
                }
            };
        });
    }
}

#[cfg(test)]
mod tests {
    use super::Notes;

    const FORMAT_1: &[u8] = b"\x01\x63\x01\xda\x58\xa3\x64disk\x07\x6bestablished\xa3\x6ageneration\x01\
        \x66common\xa1\x60\x81\x63Tea\x64used\xa1\x60\x81\x64Rice\
        \x65rival\xa4\x68is_final\xf5\x65index\x09\x68founders\x81\x03\x64node\x05";

    #[test]
    fn notes_format_1_is_stable_and_a_damaged_file_is_ignored() {
        assert_eq!(Notes::decode(FORMAT_1).unwrap().encode(), FORMAT_1);
        assert!(Notes::decode(&[&FORMAT_1[..FORMAT_1.len() - 1], b"\x06"].concat()).is_none());
    }
}
