//! Implements `devts_rt::Disk` for a directory on a simulated disk. The disk has no real directories, so the
//! path is used as a prefix of each file name.

use super::{Disk, File};
use std::fmt;
use std::io;
use std::path::Path;

pub(crate) struct Folder {
    disk: Disk,
    prefix: String,
}

impl Folder {
    pub(crate) fn new(disk: Disk, path: &Path) -> Folder {
        Folder { disk, prefix: format!("{}/", path.display()) }
    }

    fn path(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }
}

impl fmt::Debug for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Folder({:?})", self.prefix)
    }
}

impl devts_rt::Disk for Folder {
    fn open(&self, name: &str) -> io::Result<Box<dyn devts_rt::File>> {
        Ok(Box::new(self.disk.open(&self.path(name))?))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let all = self.disk.list();
        Ok(all.iter().filter_map(|path| Some(path.strip_prefix(&self.prefix)?.into())).collect())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(&self.path(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(&self.path(from), &self.path(to))
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.sync()
    }

    fn space(&self) -> Option<devts_rt::Space> {
        let state = self.disk.lock();
        let total = state.limit()?;
        Some(devts_rt::Space { total, available: total.saturating_sub(state.used()) })
    }

    fn lock(&self, name: &str) -> io::Result<devts_rt::Lock> {
        let disk = self.disk.clone();
        let path = self.path(name);
        let mut state = disk.lock();
        if !state.locked.insert(path.clone()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let process = state.process;
        drop(state);
        Ok(Box::new(FileLock { disk, path, process }))
    }
}

/// A file lock, which is released when it is dropped or when its process exits.
struct FileLock {
    disk: Disk,
    path: String,
    process: u64,
}

impl Drop for FileLock {
    fn drop(&mut self) {
        let mut state = self.disk.lock();
        if state.process == self.process {
            state.locked.remove(&self.path);
        }
    }
}

impl devts_rt::File for File {
    fn read(&self) -> io::Result<Vec<u8>> {
        let mut content = vec![0; usize::try_from(self.len()?).expect("a simulated file is at most 1 GiB")];
        self.read_exact_at(0, &mut content)?;
        Ok(content)
    }

    fn read_into(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(offset, out)
    }

    fn has_random_access(&self) -> bool {
        true
    }

    fn size(&self) -> io::Result<u64> {
        self.len()
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        File::write_at(self, offset, bytes)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        File::set_len(self, len)
    }

    fn sync(&self) -> io::Result<()> {
        File::sync(self)
    }
}
