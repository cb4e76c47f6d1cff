//! Implements `devts_rt::Disk` for a directory on a simulated disk.

use super::{Disk, File, not_found};
use std::fmt;
use std::io;
use std::path::Path;

pub(crate) struct Folder {
    disk: Disk,
    prefix: String,
}

impl Folder {
    pub(crate) fn create(disk: Disk, path: &Path) -> io::Result<Folder> {
        let prefix = disk.lock().create_directory(&path.to_string_lossy())?;
        Ok(Folder { disk, prefix })
    }

    fn path(&self, name: &str) -> io::Result<String> {
        self.disk.lock().resolve_file(&self.prefix, name)
    }
}

impl fmt::Debug for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Folder({:?})", self.prefix)
    }
}

impl devts_rt::Disk for Folder {
    fn open(&self, name: &str) -> io::Result<Box<dyn devts_rt::File>> {
        Ok(Box::new(self.disk.open(&self.path(name)?)?))
    }

    fn open_read_only(&self, name: &str) -> io::Result<Box<dyn devts_rt::File>> {
        let path = self.path(name)?;
        if !self.disk.exists(&path) {
            return Err(not_found(&path));
        }
        let mut file = self.disk.open(&path)?;
        file.is_writable = false;
        Ok(Box::new(file))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.disk.lock().entries(&self.prefix))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(&self.path(name)?)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(&self.path(from)?, &self.path(to)?)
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
        let path = self.path(name)?;
        disk.open(&path)?;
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
