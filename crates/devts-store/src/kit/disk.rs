//! A simulated disk that fails from a chosen operation on. The simulator runs blocking work atomically, so
//! its own faults never occur inside a call of the machine.

use devts::rt::{Disk, File, Lock};
use devts::sim::{self, Shared};
use std::io::{self, ErrorKind};

const SECTOR: u64 = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// Nothing reaches the disk any more.
    Power,
    /// Files cannot grow. As on a copy-on-write file system, they cannot be overwritten either.
    Full,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FaultState {
    /// The number of attempts to change or sync something.
    pub(super) operations: u64,
    /// The outage, and the number of operations that precede it.
    pub(super) outage: Option<(Outage, u64)>,
    /// The number of operations that have failed.
    pub(super) failures: u64,
}

/// The access of one process to a disk.
#[derive(Clone, Debug, Default)]
pub(super) struct FaultyDisk {
    pub(super) files: sim::Disk,
    pub(super) faults: Shared<FaultState>,
}

impl FaultyDisk {
    pub(super) fn fail_after(&self, operations: u64, outage: Outage) {
        self.faults.with(|faults| faults.outage = Some((outage, faults.operations + operations)));
    }

    fn admit(&self, needs_space: bool) -> io::Result<()> {
        self.faults.with(|faults| {
            faults.operations += 1;
            let error = match faults.outage.filter(|(_, start)| faults.operations > *start) {
                Some((Outage::Power, _)) => io::Error::other("the simulated disk has lost power"),
                Some((Outage::Full, _)) if needs_space => ErrorKind::StorageFull.into(),
                _ => return Ok(()),
            };
            faults.failures += 1;
            Err(error)
        })
    }
}

impl Disk for FaultyDisk {
    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        if !self.files.exists(name) {
            self.admit(true)?;
        }
        Ok(Box::new(FaultyFile { file: self.files.open(name)?, disk: self.clone() }))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.files.list())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.admit(false)?;
        self.files.remove(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.admit(false)?;
        self.files.rename(from, to)
    }

    fn sync(&self) -> io::Result<()> {
        self.admit(false)?;
        self.files.sync()
    }

    // The kit never opens two machines on one disk.
    fn lock(&self, _name: &str) -> io::Result<Lock> {
        Ok(Box::new(()))
    }
}

#[derive(Debug)]
struct FaultyFile {
    file: sim::File,
    disk: FaultyDisk,
}

impl File for FaultyFile {
    fn read(&self) -> io::Result<Vec<u8>> {
        self.file.read()
    }

    fn read_into(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read_into(offset, out)
    }

    fn has_random_access(&self) -> bool {
        true
    }

    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let Err(error) = self.disk.admit(true) else { return self.file.write_at(offset, bytes) };
        // The write during which the outage starts is a short one.
        if self.disk.faults.get().failures == 1 {
            let middle = (offset + bytes.len() as u64 / 2) / SECTOR * SECTOR;
            self.file.write_at(offset, &bytes[..middle.saturating_sub(offset) as usize])?;
        }
        Err(error)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.disk.admit(len > self.size()?)?;
        self.file.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.admit(false)?;
        self.file.sync()
    }
}
