//! Persists what a node has learned about its store outside of the Raft log.
//!
//! The file has format 1: that number in one byte, the CRC-32C of the rest (4 bytes), and [`Notes`] in
//! CBOR. It is replaced atomically. A node whose file is missing or damaged learns its contents again from
//! its peers, except for the skipped commands.

use super::known::Known;
use crate::machine::format::encode;
use crate::machine::vocabulary::Established;
use crate::rules::rival::Rival;
use crate::server::common::Directory;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::record::DiskId;
use crate::support::logging::warn_throttled;
use crate::triage::skips::{Skipped, Skips};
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
pub(in crate::server) struct Notes {
    /// A restore gives the directory a new disk id, which makes the notes void.
    disk: DiskId,
    pub(in crate::server) established: Established,
    pub(in crate::server) rival: Option<Rival>,
    #[serde(default, skip_serializing_if = "Skipped::is_empty")]
    pub(in crate::server) skipped: Skipped,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(in crate::server) reinstatements: u32,
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

impl Notes {
    /// Reads the notes of the disk with this id. This blocks.
    pub(in crate::server) fn load(disk: &dyn Disk, id: DiskId) -> Result<Option<Notes>, DataError> {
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
type Revision = (DiskId, u32, Option<Rival>, Skipped, u32);

/// Outlasts the phases, so that two writes of the file never overlap.
#[derive(Debug)]
pub(in crate::server) struct NoteWriter {
    skips: Skips,
    saved: Option<Revision>,
    /// `Duration::MAX` during a write.
    next_write: Duration,
}

impl NoteWriter {
    pub(in crate::server) fn new(skips: Skips) -> NoteWriter {
        NoteWriter { skips, saved: None, next_write: Duration::ZERO }
    }

    fn revision(&self, known: &Known) -> Revision {
        (
            known.me,
            known.vocabulary.checksum(),
            known.rival.clone(),
            self.skips.skipped(),
            known.reinstatements,
        )
    }

    pub(in crate::server) fn is_saved(&self, known: &Known) -> bool {
        self.saved == Some(self.revision(known))
    }

    /// Starts over with a disk that this process has not opened before, and the notes that it has.
    pub(super) fn start_over(&mut self, known: &Known, stored: Option<Notes>) {
        let (established, skipped) =
            stored.map(|notes| (notes.established, notes.skipped)).unwrap_or_default();
        let is_saved = *known.vocabulary.established() == established && self.skips.skipped() == skipped;
        self.saved = is_saved.then(|| self.revision(known));
    }

    /// Writes the notes in the background if they have changed.
    pub(in crate::server) fn save_if_due(&mut self, member: &Member, directory: &Directory, cx: &Cx) {
        let known = &member.known;
        let revision = self.revision(known);
        let is_due = self.saved.as_ref() != Some(&revision) && cx.now() >= self.next_write;
        if !is_due || member.replica.applied() == 0 || member.persistence.is_full() {
            return;
        }
        self.next_write = Duration::MAX;
        let established = known.vocabulary.established().clone();
        let notes = Notes {
            disk: known.me,
            established,
            rival: known.rival.clone(),
            skipped: self.skips.skipped(),
            reinstatements: known.reinstatements,
        };
        let disk = directory.disk.clone();
        cx.then(unblock_disk(cx, move || notes.save(&*disk)), move |server, cx, saved| {
            let writer = &mut server.common.note_writer;
            writer.saved = saved.is_ok().then_some(revision);
            writer.next_write = cx.now();
            if let Err(error) = saved {
                writer.next_write += RETRY;
                warn_throttled(cx, LOG_TARGET, "notes", format!("cannot write `{FILE}`, retrying: {error}"));
            }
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

    /// All future releases must be able to read these bytes.
    #[test]
    fn skipped_commands_and_reinstatements_keep_their_format() {
        let body = [b"\xa5", &FORMAT_1[6..], b"\x67skipped\xa1\x18\x2a\x07\x6ereinstatements\x02"].concat();
        let file = [&[1][..], &crc32c::crc32c(&body).to_le_bytes(), &body].concat();
        let notes = Notes::decode(&file).unwrap();
        assert_eq!(notes.skipped, [(42, 7)].into());
        assert_eq!(notes.reinstatements, 2);
        assert_eq!(notes.encode(), file);
    }
}
