//! A real directory whose writes and fsyncs can be slowed down.

use super::costs;
use crate::stress::protocol::Part;
use devts_rt::{Disk, File, Lock};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Makes each fsync take at least `time`. That applies to all slow disks of this process.
pub(crate) fn with_fsyncs_of(time: Duration, disk: Arc<dyn Disk>) -> Arc<dyn Disk> {
    costs::set(Part::Fsync, time);
    Arc::new(SlowDisk(disk))
}

#[derive(Debug)]
pub(super) struct SlowDisk(pub(super) Arc<dyn Disk>);

impl Disk for SlowDisk {
    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(Box::new(SlowFile(self.0.open(name)?)))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn sync(&self) -> io::Result<()> {
        prolong(|| self.0.sync())
    }

    fn lock(&self, name: &str) -> io::Result<Lock> {
        self.0.lock(name)
    }
}

#[derive(Debug)]
struct SlowFile(Box<dyn File>);

impl File for SlowFile {
    fn read(&self) -> io::Result<Vec<u8>> {
        self.0.read()
    }

    fn read_into(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read_into(offset, out)
    }

    fn has_random_access(&self) -> bool {
        self.0.has_random_access()
    }

    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        std::thread::sleep(costs::get(Part::DiskByte) * bytes.len() as u32);
        self.0.write_at(offset, bytes)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        prolong(|| self.0.sync())
    }
}

/// Makes a real fsync take at least as long as its cost.
fn prolong(fsync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let start = Instant::now();
    fsync()?;
    std::thread::sleep(costs::get(Part::Fsync).saturating_sub(start.elapsed()));
    Ok(())
}
