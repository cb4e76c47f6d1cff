//! The tail: a copy of the records that the journal has buffered for its next commit.
//!
//! It is written without an fsync, so it survives the end of the process but not a power loss. The segments
//! cannot take such writes: a power loss may keep a later one and lose an earlier one, which recovery could
//! not tell from corruption.
//!
//! The file is a sequence of frames without a header, and is overwritten from its start after each commit.
//! The checksums are seeded with the [`Position`] that the frames continue, so a commit invalidates all of
//! them.

use crate::data::directory::create;
use crate::data::format::{FRAME, intact_frames, seal};
use crate::data::names::TAIL;
use bytes::Bytes;
use devts_rt::{Disk, File};
use std::io::{self, ErrorKind};

/// The end of the last commit of a journal.
#[derive(Clone, Copy)]
pub(super) struct Position {
    pub(super) disk: u64,
    pub(super) segment: u64,
    pub(super) end: u64,
}

impl Position {
    /// Segments are far shorter than 2^40 bytes, so two positions of one disk have different seeds.
    fn seed(self) -> u64 {
        self.disk ^ (self.segment << 40) ^ self.end
    }
}

/// Returns the records that continue `position`, up to the first write that is missing or torn.
pub(super) fn read(disk: &dyn Disk, position: Position) -> io::Result<Vec<Bytes>> {
    match disk.read(TAIL) {
        Ok(file) => Ok(intact_frames(position.seed(), &file.into(), 0).0),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

#[derive(Debug, Default)]
pub(super) struct Tail {
    /// `None` until this process first writes.
    file: Option<Box<dyn File>>,
    /// The length of the valid frames.
    len: u64,
    /// How many bytes of the buffered records those frames contain.
    copied: usize,
}

impl Tail {
    /// Appends the part of the journal's buffered records that the file does not have yet.
    pub(super) fn extend(&mut self, disk: &dyn Disk, position: Position, buffered: &[u8]) -> io::Result<()> {
        let mut frame = [&[0; FRAME], &buffered[self.copied..]].concat();
        seal(position.seed(), self.len, &mut frame);
        match &self.file {
            Some(file) => file.write_at(self.len, &frame)?,
            // The file of an earlier process may have frames for the same position behind a torn one. They
            // must not become valid again, so the file is replaced.
            None => self.file = Some(create(disk, TAIL, &frame)?),
        }
        (self.len, self.copied) = (self.len + frame.len() as u64, buffered.len());
        Ok(())
    }

    /// Starts over, because a commit has made the buffered records durable.
    pub(super) fn clear(&mut self) {
        (self.len, self.copied) = (0, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::{Position, TAIL, Tail, read};
    use devts_rt::Disk;
    use std::sync::Arc;

    const POSITION: Position = Position { disk: 4711, segment: 2, end: 300 };
    /// All future releases must be able to read these bytes.
    const SAMPLE: &[u8] =
        b"\x03\0\0\0\x15\x42\x4c\x66\x14\xff\x37eone\x03\0\0\0\xf4\xb9\x7b\x7e\xc6\xc7\x24\x5btwo";

    fn with_disk(name: &str, test: impl FnOnce(Arc<dyn Disk>)) {
        let path = std::env::temp_dir().join(format!("devts-tail-{name}-{}", std::process::id()));
        test(devts_rt::directory(&path).expect("the directory can be created"));
        std::fs::remove_dir_all(path).expect("the directory can be removed");
    }

    fn records(disk: &dyn Disk, position: Position) -> Vec<u8> {
        read(disk, position).expect("the tail can be read").concat()
    }

    #[test]
    fn tail_stays_readable_and_continues_only_its_own_position() {
        with_disk("sample", |disk| {
            let mut tail = Tail::default();
            tail.extend(&*disk, POSITION, b"one").unwrap();
            tail.extend(&*disk, POSITION, b"onetwo").unwrap();
            assert_eq!(
                disk.read(TAIL).unwrap().escape_ascii().to_string(),
                SAMPLE.escape_ascii().to_string()
            );
            assert_eq!(records(&*disk, POSITION), b"onetwo");
            for other in [Position { disk: 1, ..POSITION }, Position { segment: 3, ..POSITION }] {
                assert_eq!(records(&*disk, other), b"");
            }

            let after_commit = Position { end: 318, ..POSITION };
            assert_eq!(records(&*disk, after_commit), b"");
            tail.clear();
            tail.extend(&*disk, after_commit, b"six").unwrap();
            assert_eq!(records(&*disk, after_commit), b"six");
        });
    }

    #[test]
    fn frames_behind_a_torn_one_never_return() {
        with_disk("torn", |disk| {
            disk.open(TAIL).unwrap().write_at(1, &SAMPLE[1..]).unwrap();
            assert_eq!(records(&*disk, POSITION), b"");
            Tail::default().extend(&*disk, POSITION, b"six").unwrap();
            assert_eq!(records(&*disk, POSITION), b"six");
        });
    }
}
