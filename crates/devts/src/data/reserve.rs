//! A placeholder file that reserves disk space. It is deleted when a commit finds the disk full.

use super::error::emfile_as_disk_full;
use super::names::RESERVE;
use devts_proto::rng::Rng;
use devts_rt::Disk;
use std::io;
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Reserve {
    disk: Arc<dyn Disk>,
    /// The random seed for the file's content. Random content defeats compression and deduplication by the
    /// file system.
    seed: u64,
    len: u64,
    /// Whether the file is missing.
    is_low: bool,
}

impl Reserve {
    pub(super) fn new(disk: Arc<dyn Disk>, seed: u64) -> Reserve {
        Reserve { disk, seed, len: 0, is_low: false }
    }

    pub(super) fn set_len(&mut self, len: u64) {
        (self.len, self.is_low) = (len, len > 0);
    }

    pub(super) fn is_low(&self) -> bool {
        self.is_low
    }

    /// Writes the file, if it is missing.
    pub(super) fn fill(&mut self) -> io::Result<()> {
        if !self.is_low {
            return Ok(());
        }
        let mut content = vec![0; self.len as usize];
        Rng::new(self.seed).fill(&mut content);
        let file = self.disk.open(RESERVE).map_err(emfile_as_disk_full)?;
        let written = file.write_at(0, &content).and_then(|()| file.sync());
        written.inspect_err(|_| _ = self.disk.remove(RESERVE))?;
        self.is_low = false;
        Ok(())
    }

    /// Deletes the file. Returns whether that freed any space.
    pub(super) fn release(&mut self) -> bool {
        let has_freed = !self.is_low && self.len > 0 && self.disk.remove(RESERVE).is_ok();
        self.is_low |= has_freed;
        has_freed
    }
}
