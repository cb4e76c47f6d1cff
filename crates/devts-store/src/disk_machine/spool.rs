//! Holds a received image on disk until it is installed.
//!
//! The machine is then never held up by the network, and sees no image that was cut off. The image is split
//! into files `snapshot-N`, each of which is removed once it has been read. So an installation needs free
//! space for the state only once. All functions block.

use crate::storage::appender::Appender;
use crate::storage::blob::Blob;
use devts::rt::Disk;
use std::collections::VecDeque;
use std::io::{self, Read};
use std::sync::Arc;

const PREFIX: &str = "snapshot-";

/// An image that is first appended to, and then read.
pub(crate) struct Spool {
    disk: Arc<dyn Disk>,
    /// The names of the files that have not been read to their end.
    names: VecDeque<String>,
    /// The file that is being written. The next one starts after each periodic fsync.
    writing: Option<Appender>,
    /// The unread part of the first file.
    reading: Option<Blob>,
}

impl Spool {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Spool {
        Spool { disk, names: VecDeque::new(), writing: None, reading: None }
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut file = self.writing.take().map_or_else(|| self.create_file(), Ok)?;
        file.append(bytes)?;
        self.writing = (!file.is_synced()).then_some(file);
        Ok(())
    }

    fn create_file(&mut self) -> io::Result<Appender> {
        let name = format!("{PREFIX}{}", self.names.len());
        let file = Appender::new(self.disk.open(&name)?)?;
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

/// Removes what a failed transfer or an earlier process has left. Errors are ignored, because this is
/// repeated after each transfer and at each start.
pub(crate) fn remove_leftovers(disk: &dyn Disk) {
    let is_spooled =
        |name: &&String| name.strip_prefix(PREFIX).is_some_and(|rest| rest.parse::<u64>().is_ok());
    disk.list().unwrap_or_default().iter().filter(is_spooled).for_each(|name| _ = disk.remove(name));
}
