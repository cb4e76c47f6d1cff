//! Holds a received image on disk until it is installed.
//!
//! The machine is then never held up by the network, and sees no image that was cut off. The image is split
//! into temporary files, each of which is removed once it has been read. So an installation needs free space
//! for the state only once. All functions block, and so does dropping a spool.

use crate::storage::appender::Appender;
use crate::storage::blob::Blob;
use crate::storage::temporary::{Purpose, TemporaryFile, TemporaryFiles};
use std::collections::VecDeque;
use std::io::{self, Read};

/// An image that is first appended to, and then read.
pub(crate) struct Spool {
    directory: TemporaryFiles,
    /// The id of the next file.
    next_id: u64,
    /// The file that is being written. The next one starts after each periodic fsync.
    writing: Option<Appender>,
    /// The unread part of the first file.
    reading: Option<Blob>,
    /// The files that have not been read to their end.
    files: VecDeque<TemporaryFile>,
}

impl Spool {
    pub(crate) fn new(directory: TemporaryFiles, random: u64) -> Spool {
        Spool { directory, next_id: random, writing: None, reading: None, files: VecDeque::new() }
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut file = self.writing.take().map_or_else(|| self.create_file(), Ok)?;
        file.append(bytes)?;
        self.writing = (!file.is_synced()).then_some(file);
        Ok(())
    }

    fn create_file(&mut self) -> io::Result<Appender> {
        if self.files.is_empty() {
            self.directory.sweep(&[Purpose::Image]); // an earlier image may have met a failing disk
        }
        let (file, appender) = self.directory.create(Purpose::Image, self.next_id)?;
        self.next_id = self.next_id.wrapping_add(1);
        self.files.push_back(file);
        Ok(appender)
    }
}

impl Read for Spool {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let Some(file) = self.files.front() else { return Ok(0) };
        let mut unread = self.reading.take().map_or_else(|| file.open(), Ok)?;
        let count = unread.read(out)?;
        if unread.is_empty() {
            self.files.pop_front();
        } else {
            self.reading = Some(unread);
        }
        Ok(count)
    }
}
