//! Holds a received image on disk until it is installed.
//!
//! The machine is then never held up by the network, and sees no image that was cut off. The image is split
//! into files `snapshot-N`, each of which is removed once it has been read. So an installation needs free space
//! for the state only once. All functions block.

use crate::storage::blob::Blob;
use devts::rt::{Disk, File};
use std::collections::VecDeque;
use std::io::{self, Read};
use std::sync::Arc;

const PREFIX: &str = "snapshot-";
/// The size after which a file is fsynced and the next one starts. The fsync is not for durability: on many
/// file systems, a commit of the journal would otherwise wait for all unsynced data.
const FILE_BYTES: u64 = 8 << 20;

/// An image that is first appended to, and then read.
pub(crate) struct Spool {
    disk: Arc<dyn Disk>,
    /// The names of the files that have not been read to their end.
    names: VecDeque<String>,
    /// The file that is being written, and its length.
    writing: Option<(Box<dyn File>, u64)>,
    /// The unread part of the first file.
    reading: Option<Blob>,
}

impl Spool {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Spool {
        Spool { disk, names: VecDeque::new(), writing: None, reading: None }
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let (file, offset) = match self.writing.take() {
            Some(writing) => writing,
            None => (self.create_file()?, 0),
        };
        file.write_at(offset, bytes)?;
        let len = offset + bytes.len() as u64;
        if len >= FILE_BYTES {
            return file.sync();
        }
        self.writing = Some((file, len));
        Ok(())
    }

    fn create_file(&mut self) -> io::Result<Box<dyn File>> {
        let name = format!("{PREFIX}{}", self.names.len());
        let file = self.disk.open(&name)?;
        file.set_len(0)?;
        self.names.push_back(name);
        Ok(file)
    }
}

impl Read for Spool {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let Some(name) = self.names.front() else { return Ok(0) };
        let mut unread = match self.reading.take() {
            Some(unread) => unread,
            None => Blob::of_file(self.disk.open(name)?.into())?,
        };
        let count = unread.read(out)?;
        if !unread.is_empty() {
            self.reading = Some(unread);
        } else {
            self.disk.remove(name)?;
            self.names.pop_front();
        }
        Ok(count)
    }
}

/// Removes what a failed transfer or an earlier process has left. Errors are ignored, because this is repeated
/// after each transfer and at each start.
pub(crate) fn remove_leftovers(disk: &dyn Disk) {
    let is_spooled =
        |name: &&String| name.strip_prefix(PREFIX).is_some_and(|rest| rest.parse::<u64>().is_ok());
    disk.list().unwrap_or_default().iter().filter(is_spooled).for_each(|name| _ = disk.remove(name));
}
