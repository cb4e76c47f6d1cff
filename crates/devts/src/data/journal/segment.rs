//! The segment that a journal appends to.
//!
//! An fsync after a write that extends a file must persist the new length too, which is a further write to
//! the disk. So a segment is extended with zeros ahead of its frames, and most commits only overwrite. The
//! zeros have to be written, because filling a hole changes the file's metadata as well.
//!
//! Recovery ignores zeros only at the end of the last segment. A segment is therefore trimmed before the next
//! one is created.

use crate::data::format::STEP;
use devts_rt::{File, is_full};
use std::io;

/// A commit of this size would use up the zeros at once, so they would only double the bytes written.
const LARGE_COMMIT: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct Segment {
    file: Box<dyn File>,
    number: u64,
    /// The end of the last durable frame.
    end: u64,
    /// The length of the file. After a failed write, it is an upper bound.
    len: u64,
    /// Cleared on a full disk, whose free space is left to the frames. A trim clears it too: if the next
    /// segment cannot be created, each further commit retries that, and would trim the zeros again.
    may_preallocate: bool,
}

impl Segment {
    /// Continues a file that ends with its header or with a frame, at `end`.
    pub(super) fn new(file: Box<dyn File>, number: u64, end: u64) -> Segment {
        Segment { file, number, end, len: end, may_preallocate: true }
    }

    pub(super) fn number(&self) -> u64 {
        self.number
    }

    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Writes and fsyncs a frame. If the disk is full, the call can be repeated.
    pub(super) fn append(&mut self, frame: &[u8]) -> io::Result<()> {
        let end = self.end + frame.len() as u64;
        let preallocates = end > self.len.max(STEP) && frame.len() < LARGE_COMMIT && self.may_preallocate;
        let zeros = if preallocates { end.next_multiple_of(STEP) - end } else { 0 };
        match self.write(frame, zeros) {
            Err(error) if is_full(&error) && zeros > 0 => self.write(frame, 0),
            written => written,
        }
    }

    /// Some file systems, such as NFS, report a full disk only at the fsync. Part of the frame may have been
    /// written by then, so a retry rewrites all of it.
    fn write(&mut self, frame: &[u8], zeros: u64) -> io::Result<()> {
        let end = self.end + frame.len() as u64;
        self.len = self.len.max(end + zeros);
        let written = match zeros {
            0 => self.file.write_at(self.end, frame),
            _ => {
                let mut padded = vec![0; frame.len() + zeros as usize];
                padded[..frame.len()].copy_from_slice(frame);
                self.file.write_at(self.end, &padded)
            }
        };
        let synced = written.and_then(|()| self.file.sync());
        match &synced {
            Ok(()) => self.end = end,
            Err(error) if is_full(error) => {
                self.may_preallocate = false;
                _ = self.file.set_len(self.end); // free the space of the partial write
            }
            Err(_) => {}
        }
        synced
    }

    /// Durably removes everything after the last frame.
    pub(super) fn trim(&mut self) -> io::Result<()> {
        self.may_preallocate = false;
        if self.len > self.end {
            self.file.set_len(self.end)?;
            self.file.sync()?;
            self.len = self.end;
        }
        Ok(())
    }
}
