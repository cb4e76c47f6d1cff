//! Persists what a node has learned about its store outside of the Raft log.
//!
//! The file is a [`checked_file`] of format 1 with the [`Notes`]. It is replaced atomically. A node whose
//! file is missing or damaged learns its contents again, except for the skipped commands.

use super::down::has_other_store;
use super::known::Known;
use crate::machine::vocabulary::Established;
use crate::rules::rival::Rival;
use crate::server::common::Directory;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::checked_file;
use crate::storage::record::DiskId;
use crate::support::logging::warn_throttled;
use crate::triage::skips::{Skipped, Skips};
use devts::data::DataError;
use devts::rt::Disk;
use devts::toolkit::unblock_disk;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;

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
    /// The command after which the store was found to be [split](crate::server::machine::split).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::server) split: Option<u64>,
    /// Whether the process has had another store. A failure can come before that store has joined again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_other_store: bool,
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

impl Notes {
    /// Reads the notes of the disk with this id. This blocks.
    pub(in crate::server) fn load(disk: &dyn Disk, id: DiskId) -> Result<Option<Notes>, DataError> {
        Ok(checked_file::read::<Notes>(disk, FILE, FORMAT)?.filter(|notes| notes.disk == id))
    }

    fn save(&self, disk: &dyn Disk) -> io::Result<()> {
        let file = disk.open(PARTIAL_FILE)?;
        file.set_len(0)?;
        file.write_at(0, &checked_file::encode(FORMAT, self))?;
        file.sync()?;
        disk.rename(PARTIAL_FILE, FILE)?;
        disk.sync()
    }
}

/// Identifies the contents of the notes, and is cheap to compare on every tick.
#[derive(Debug, PartialEq, Eq)]
struct Revision {
    disk: DiskId,
    vocabulary: u32,
    rival: Option<Rival>,
    skipped: Skipped,
    reinstatements: u32,
    split: Option<u64>,
    has_other_store: bool,
}

/// Outlasts the phases, so that two writes of the file never overlap.
#[derive(Debug)]
pub(in crate::server) struct NoteWriter {
    skips: Skips,
    has_other_store: bool,
    saved: Option<Revision>,
    /// `Duration::MAX` during a write.
    next_write: Duration,
}

impl NoteWriter {
    pub(in crate::server) fn new(skips: Skips) -> NoteWriter {
        NoteWriter { skips, has_other_store: false, saved: None, next_write: Duration::ZERO }
    }

    fn revision(&self, known: &Known) -> Revision {
        Revision {
            disk: known.me,
            vocabulary: known.vocabulary.checksum(),
            rival: known.rival.clone(),
            skipped: self.skips.skipped(),
            reinstatements: known.reinstatements,
            split: known.split.index(),
            has_other_store: self.has_other_store,
        }
    }

    /// Returns whether this process or an earlier one has had another store.
    pub(in crate::server) fn look_for_other_store(&mut self, cx: &Cx) -> bool {
        self.has_other_store = self.has_other_store || has_other_store(cx);
        self.has_other_store
    }

    /// Takes what does not depend on the disk's id from the notes of a disk that has just been opened.
    pub(super) fn on_opened(&mut self, stored: Option<&Notes>) {
        self.has_other_store |= stored.is_some_and(|notes| notes.has_other_store);
    }

    pub(in crate::server) fn is_saved(&self, known: &Known) -> bool {
        self.saved == Some(self.revision(known))
    }

    /// Starts over with a disk that this process has not opened before, and the notes that it has.
    pub(super) fn start_over(&mut self, known: &Known, stored: Option<Notes>) {
        let (established, skipped, has_other_store) =
            stored.map(|notes| (notes.established, notes.skipped, notes.has_other_store)).unwrap_or_default();
        let is_saved = *known.vocabulary.established() == established && self.skips.skipped() == skipped;
        self.saved = is_saved.then(|| Revision { has_other_store, ..self.revision(known) });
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
            split: known.split.index(),
            has_other_store: self.has_other_store,
        };
        let disk = directory.disk.clone();
        cx.then(unblock_disk(cx, move || notes.save(&*disk)), move |server, cx, saved| {
            let writer = &mut server.common.note_writer;
            writer.saved = saved.is_ok().then_some(revision);
            writer.next_write = cx.now();
            if let Err(error) = saved {
                writer.next_write += RETRY;
                warn_throttled(cx, "notes", format!("cannot write `{FILE}`, retrying: {error}"));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::{FORMAT, Notes, checked_file};

    fn decode(file: &[u8]) -> Option<Notes> {
        checked_file::decode(FORMAT, file)
    }

    fn encode(notes: &Notes) -> Vec<u8> {
        checked_file::encode(FORMAT, notes)
    }

    const FORMAT_1: &[u8] = b"\x01\x63\x01\xda\x58\xa3\x64disk\x07\x6bestablished\xa3\x6ageneration\x01\
        \x66common\xa1\x60\x81\x63Tea\x64used\xa1\x60\x81\x64Rice\
        \x65rival\xa4\x68is_final\xf5\x65index\x09\x68founders\x81\x03\x64node\x05";

    #[test]
    fn notes_format_1_is_stable_and_a_damaged_file_is_ignored() {
        assert_eq!(encode(&decode(FORMAT_1).unwrap()), FORMAT_1);
        assert!(decode(&[&FORMAT_1[..FORMAT_1.len() - 1], b"\x06"].concat()).is_none());
    }

    /// All future releases must be able to read these bytes.
    #[test]
    fn skipped_commands_and_reinstatements_keep_their_format() {
        let body = [b"\xa5", &FORMAT_1[6..], b"\x67skipped\xa1\x18\x2a\x07\x6ereinstatements\x02"].concat();
        let file = [&[1][..], &crc32c::crc32c(&body).to_le_bytes(), &body].concat();
        let notes = decode(&file).unwrap();
        assert_eq!(notes.skipped, [(42, 7)].into());
        assert_eq!(notes.reinstatements, 2);
        assert_eq!(encode(&notes), file);
    }

    /// All future releases must be able to read these bytes.
    #[test]
    fn split_and_other_store_keep_their_format() {
        let body = [b"\xa5", &FORMAT_1[6..], b"\x65split\x09\x6fhas_other_store\xf5"].concat();
        let file = [&[1][..], &crc32c::crc32c(&body).to_le_bytes(), &body].concat();
        let notes = decode(&file).unwrap();
        assert_eq!((notes.split, notes.has_other_store), (Some(9), true));
        assert_eq!(encode(&notes), file);
    }
}
