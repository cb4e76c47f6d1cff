//! The files of a node: a directory of the file system, or one on a simulated disk.

use std::any::Any;
use std::fmt::Debug;
use std::fs;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// A directory of files. All calls block, so devts makes them in [`Runtime::blocking`](crate::Runtime::blocking).
///
/// Only what was synced survives a power loss: the content of a file after [`File::sync`], and its name after
/// [`Disk::sync`].
pub trait Disk: Send + Sync + Debug + 'static {
    /// Opens a file, and creates it if it does not exist.
    fn open(&self, name: &str) -> io::Result<Box<dyn File>>;
    /// The whole content of a file. `NotFound` if it does not exist.
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        match self.list()?.iter().any(|existing| existing == name) {
            true => self.open(name)?.read(),
            false => Err(ErrorKind::NotFound.into()),
        }
    }
    /// The names of all files.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Renames a file, and replaces an existing file `to`.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Makes all names durable.
    fn sync(&self) -> io::Result<()>;
    /// Locks a file for this process until the result is dropped. `WouldBlock` if another process has it.
    fn lock(&self, name: &str) -> io::Result<Lock>;
}

/// A locked file. Dropping it unlocks the file.
pub type Lock = Box<dyn Any + Send + Sync>;

/// An open file.
pub trait File: Send + Sync + Debug + 'static {
    /// The whole content.
    fn read(&self) -> io::Result<Vec<u8>>;
    /// Writes all bytes at `offset`, and extends the file if necessary.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Shortens the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Makes the content and its length durable.
    fn sync(&self) -> io::Result<()>;
}

/// Whether a write has failed because its disk is full, or the quota of its user.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Opens a directory of the file system, and creates it with all above it if it does not exist.
///
/// A relative path is resolved once, so a later change of the working directory does not move the data.
pub fn directory(path: &Path) -> io::Result<Arc<dyn Disk>> {
    let path = &absolute(path);
    let is_new = |path: &&Path| !path.as_os_str().is_empty() && !path.is_dir();
    let new: Vec<&Path> = path.ancestors().take_while(is_new).collect();
    if !new.is_empty() {
        fs::create_dir_all(path).map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => ErrorKind::NotADirectory.into(),
            _ => error,
        })?;
        // The new names must survive a power loss, too.
        new.iter().filter_map(|path| path.parent()).try_for_each(sync_names)?;
    }
    Ok(Arc::new(Directory { path: path.to_path_buf(), names: Mutex::default() }))
}

/// The absolute form of a path, or the path itself if it has none.
pub(crate) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf())
}

/// The canonical paths of the directories in which this process holds a lock. The operating system does not
/// report who holds a file lock.
static LOCKED: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

fn locked() -> MutexGuard<'static, Vec<PathBuf>> {
    LOCKED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether this process holds a lock in a directory of the file system. Blocks. For diagnostics only.
#[doc(hidden)]
pub fn is_locked_by_this_process(directory: &Path) -> bool {
    fs::canonicalize(directory).is_ok_and(|directory| locked().contains(&directory))
}

/// An entry in [`LOCKED`], removed on drop.
struct LockedHere(PathBuf);

impl LockedHere {
    fn register(directory: PathBuf) -> LockedHere {
        locked().push(directory.clone());
        LockedHere(directory)
    }
}

impl Drop for LockedHere {
    fn drop(&mut self) {
        let mut locked = locked();
        if let Some(index) = locked.iter().position(|directory| *directory == self.0) {
            locked.swap_remove(index);
        }
    }
}

#[derive(Debug)]
struct Directory {
    path: PathBuf,
    /// Open while a file is locked, so that a sync needs no free file descriptor.
    names: Mutex<Weak<fs::File>>,
}

impl Directory {
    fn names(&self) -> MutexGuard<'_, Weak<fs::File>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn file(&self, name: &str) -> io::Result<fs::File> {
        fs::File::options().read(true).write(true).create(true).truncate(false).open(self.path.join(name))
    }
}

impl Disk for Directory {
    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(Box::new(self.file(name)?))
    }

    // Unlike `open`, this needs no write permission and never creates the file.
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let path = self.path.join(name);
        // Not all systems use this error kind for a directory.
        fs::read(&path).map_err(|error| if path.is_dir() { ErrorKind::IsADirectory.into() } else { error })
    }

    fn list(&self) -> io::Result<Vec<String>> {
        fs::read_dir(&self.path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn sync(&self) -> io::Result<()> {
        let open = self.names().upgrade();
        match open {
            Some(names) => sync(&names),
            None => sync_names(&self.path),
        }
    }

    fn lock(&self, name: &str) -> io::Result<Lock> {
        let file = self.file(name)?;
        match try_lock(&file) {
            Err(error) if error.kind() == ErrorKind::Unsupported => log::warn!(
                target: "devts",
                "{}: there are no file locks here, so make sure that only one process uses this directory",
                self.path.display()
            ),
            locked => locked?,
        }
        let names = open_names(&self.path)?.map(Arc::new);
        *self.names() = names.as_ref().map(Arc::downgrade).unwrap_or_default();
        let registered = fs::canonicalize(&self.path).ok().map(LockedHere::register);
        Ok(Box::new((file, names, registered)))
    }
}

impl File for fs::File {
    fn read(&self) -> io::Result<Vec<u8>> {
        let (mut file, mut content) = (self, Vec::new());
        file.seek(SeekFrom::Start(0))?;
        file.read_to_end(&mut content)?;
        Ok(content)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut file = self;
        file.seek(SeekFrom::Start(offset))?;
        file.write_all(bytes)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        fs::File::set_len(self, len)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}

/// Opens a directory to sync its names. Other systems than Unix cannot do that, and need not.
fn open_names(directory: &Path) -> io::Result<Option<fs::File>> {
    let here = if directory.as_os_str().is_empty() { Path::new(".") } else { directory };
    cfg!(unix).then(|| fs::File::open(here)).transpose()
}

fn sync_names(directory: &Path) -> io::Result<()> {
    open_names(directory)?.map_or(Ok(()), |names| sync(&names))
}

/// Syncs the names of a directory. Some file systems, such as shared folders of virtual machines, cannot do that and refuse it. Their hosts write the
/// names on their own.
fn sync(names: &fs::File) -> io::Result<()> {
    names.sync_all().or_else(|error| match error.kind() {
        ErrorKind::InvalidInput | ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    })
}

/// Locks a file. Rust 1.88 has no such call: there this trait stands in for it, and has no locks.
fn try_lock(file: &fs::File) -> io::Result<()> {
    #[allow(dead_code, reason = "used by Rust 1.88 only")]
    trait Unlocked {
        fn try_lock(&self) -> io::Result<()> {
            Err(ErrorKind::Unsupported.into())
        }
    }
    impl Unlocked for fs::File {}
    #[allow(clippy::incompatible_msrv, reason = "the trait above has it for Rust 1.88")]
    #[allow(
        clippy::useless_conversion,
        reason = "the call of the standard library has an error type of its own"
    )]
    file.try_lock().map_err(io::Error::from)
}

#[cfg(test)]
mod tests {
    use super::{directory, sync_names};
    use std::io::ErrorKind;

    #[test]
    fn a_directory_keeps_files_and_is_locked_once() {
        let path = std::env::temp_dir().join(format!("devts-rt-disk-{}", std::process::id()));
        let disk = directory(&path.join("new")).unwrap();
        let file = disk.open("a").unwrap();
        file.write_at(2, b"bc").unwrap();
        file.write_at(0, b"a").unwrap();
        file.sync().unwrap();
        disk.rename("a", "b").unwrap();
        disk.sync().unwrap();
        assert_eq!(disk.open("b").unwrap().read().unwrap(), b"a\0bc");
        assert_eq!(disk.read("a").unwrap_err().kind(), ErrorKind::NotFound);
        assert_eq!(disk.list().unwrap(), ["b"]);
        let held = disk.lock("lock").unwrap();
        assert_eq!(disk.lock("lock").unwrap_err().kind(), ErrorKind::WouldBlock);
        drop(held);
        disk.lock("lock").unwrap();
        disk.remove("b").unwrap();
        std::fs::remove_dir_all(&path).unwrap();
    }
    /// The files of `/proc` are on no disk.
    #[cfg(target_os = "linux")]
    #[test]
    fn a_directory_that_cannot_be_synced_is_used() {
        let proc = std::path::Path::new("/proc");
        let refused = std::fs::File::open(proc).unwrap().sync_all().unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::InvalidInput);
        sync_names(proc).unwrap();
    }
}
