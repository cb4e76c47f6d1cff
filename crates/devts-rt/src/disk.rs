//! The storage interface of a node, and its implementation on the real file system.

use std::any::Any;
use std::fmt::Debug;
use std::fs;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
#[cfg(unix)]
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// A directory in which a node stores its files. All methods block, so devts calls them outside the executor,
/// as with [`Runtime::blocking`](crate::Runtime::blocking).
///
/// Only synced data survives a power loss. A file's content is durable after [`File::sync`], and its
/// directory entry is durable after [`Disk::sync`].
///
/// **A name is trusted like a path.** `../outside` and `/etc/passwd` lead out of the directory, and many file
/// systems ignore case or limit a name to 255 bytes. Never use a client's key as a name: encode or hash it.
pub trait Disk: Send + Sync + Debug + 'static {
    /// Opens a file, creating it if it does not exist.
    fn open(&self, name: &str) -> io::Result<Box<dyn File>>;
    /// Reads a whole file. Fails with `NotFound` if the file does not exist.
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.open_read_only(name)?.read()
    }
    /// Opens an existing file for reading, which needs no write permission. Fails with `NotFound` if the file
    /// does not exist.
    fn open_read_only(&self, name: &str) -> io::Result<Box<dyn File>> {
        match self.list()?.iter().any(|existing| existing == name) {
            true => self.open(name),
            false => Err(ErrorKind::NotFound.into()),
        }
    }
    /// Returns the names of all files and subdirectories, in no particular order.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Renames a file, replacing `to` if it exists.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Fsyncs the directory, which makes earlier creations, renames and removals durable.
    fn sync(&self) -> io::Result<()>;
    /// Takes an exclusive lock on a file, which is created if necessary. The lock is held until the returned
    /// guard is dropped. Fails with `WouldBlock` if the file is already locked.
    fn lock(&self, name: &str) -> io::Result<Lock>;
    /// Restricts an existing file to its owner if it is open to all users. The default does nothing, which is
    /// right for a disk without permissions.
    fn make_private(&self, _name: &str) -> io::Result<()> {
        Ok(())
    }
    /// Returns where the directory is in the file system, so that logs and errors can name it. The default is
    /// `None`, which is right for a simulated disk.
    fn directory_path(&self) -> Option<&Path> {
        None
    }
    /// Measures the volume that holds the directory. A store uses that to stop growing before the volume is
    /// full. The default is `None`, which means that the size is unknown or unlimited.
    fn space(&self) -> Option<Space> {
        None
    }
}

/// The size of a volume and its free space, in bytes. See [`Disk::space`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The size of the volume.
    pub total: u64,
    /// How much more an unprivileged process can write.
    pub available: u64,
}

/// A guard that releases a file lock when dropped.
pub type Lock = Box<dyn Any + Send + Sync>;

/// An open file.
pub trait File: Send + Sync + Debug + 'static {
    /// Reads the whole file.
    fn read(&self) -> io::Result<Vec<u8>>;
    /// Fills `out` with the bytes at `offset`. Fails with `UnexpectedEof` if the file is too short. The
    /// default reads the whole file.
    fn read_into(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let mut content = io::Cursor::new(self.read()?);
        content.set_position(offset);
        content.read_exact(out)
    }
    /// Returns whether [`read_into`](File::read_into) reads only the requested bytes. If not, which is the
    /// default, a store keeps its encoded state in memory.
    fn has_random_access(&self) -> bool {
        false
    }
    /// Returns the length of the file in bytes. The default reads the whole file.
    fn size(&self) -> io::Result<u64> {
        Ok(self.read()?.len() as u64)
    }
    /// Writes all bytes at `offset`, and extends the file if necessary.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Fsyncs the file, which makes its content and length durable.
    fn sync(&self) -> io::Result<()>;
}

/// Returns whether `error` means that the disk is full or the user's quota is exceeded.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Opens a directory on the real file system, creating it and any missing parents.
///
/// On Unix, new directories get the mode 0700 and new files 0600. An existing directory keeps its mode,
/// because it may serve other purposes too.
///
/// A relative path is resolved once, so a later change of the working directory does not move the data.
pub fn directory(path: &Path) -> io::Result<Arc<dyn Disk>> {
    let path = &absolute(path);
    let is_new = |path: &&Path| !path.as_os_str().is_empty() && !path.is_dir();
    let new: Vec<&Path> = path.ancestors().take_while(is_new).collect();
    if !new.is_empty() {
        private_directory().recursive(true).create(path).map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => ErrorKind::NotADirectory.into(),
            _ => error,
        })?;
        // Fsync the parent of each new directory, so that the directories survive a power loss too.
        new.iter().filter_map(|path| path.parent()).try_for_each(sync_directory)?;
    }
    Ok(Arc::new(Directory { path: path.to_path_buf(), handle: Mutex::default() }))
}

/// Returns a builder for directories that only their owner can access.
fn private_directory() -> fs::DirBuilder {
    #[cfg_attr(not(unix), expect(unused_mut, reason = "only Unix has modes"))]
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    builder.mode(0o700);
    builder
}

/// Makes a path absolute, or returns it unchanged if that fails.
pub(crate) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf())
}

/// The canonical paths of the directories in which this process holds a lock. The operating system does not
/// report who holds a file lock.
static LOCKED: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

fn locked() -> MutexGuard<'static, Vec<PathBuf>> {
    LOCKED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns whether this process holds a file lock in `directory`. This function blocks, and is meant for
/// diagnostics only.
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
    /// A handle to the directory itself. It stays open while a file is locked, so that an fsync still works
    /// when the process has run out of file descriptors.
    handle: Mutex<Weak<fs::File>>,
}

impl Directory {
    fn handle(&self) -> MutexGuard<'_, Weak<fs::File>> {
        self.handle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn file(&self, name: &str) -> io::Result<fs::File> {
        let mut options = fs::File::options();
        #[cfg(unix)]
        options.mode(0o600);
        options.read(true).write(true).create(true).truncate(false).open(self.path.join(name))
    }
}

impl Disk for Directory {
    fn directory_path(&self) -> Option<&Path> {
        Some(&self.path)
    }

    #[cfg(unix)]
    fn space(&self) -> Option<Space> {
        let volume = rustix::fs::statvfs(&self.path).ok()?;
        let total = volume.f_blocks.saturating_mul(volume.f_frsize);
        let available = volume.f_bavail.saturating_mul(volume.f_frsize);
        // A file system without a size, such as an unlimited tmpfs, reports no blocks at all.
        (total > 0).then_some(Space { total, available })
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(Box::new(self.file(name)?))
    }

    // Unlike `open`, this needs no write permission and never creates the file.
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let path = self.path.join(name);
        // Not all systems use this error kind for a directory.
        fs::read(&path).map_err(|error| if path.is_dir() { ErrorKind::IsADirectory.into() } else { error })
    }

    fn open_read_only(&self, name: &str) -> io::Result<Box<dyn File>> {
        let path = self.path.join(name);
        match fs::metadata(&path)? {
            found if found.is_file() => Ok(Box::new(fs::File::open(path)?)),
            found if found.is_dir() => Err(ErrorKind::IsADirectory.into()),
            // Opening a named pipe would block until it has a writer.
            _ => Err(io::Error::new(ErrorKind::InvalidInput, "not a regular file")),
        }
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
        let open = self.handle().upgrade();
        match open {
            Some(handle) => sync(&handle),
            None => sync_directory(&self.path),
        }
    }

    fn lock(&self, name: &str) -> io::Result<Lock> {
        let file = self.file(name)?;
        match try_lock(&file) {
            Err(error) if error.kind() == ErrorKind::Unsupported => log::warn!(
                target: "devts",
                "{}: file locks are not supported here; make sure that only one process uses this directory",
                self.path.display()
            ),
            locked => locked?,
        }
        let handle = open_directory(&self.path)?.map(Arc::new);
        *self.handle() = handle.as_ref().map(Arc::downgrade).unwrap_or_default();
        let registered = fs::canonicalize(&self.path).ok().map(LockedHere::register);
        Ok(Box::new((file, handle, registered)))
    }

    // Access for the group alone was granted on purpose, for example through `fsGroup` in Kubernetes.
    #[cfg(unix)]
    fn make_private(&self, name: &str) -> io::Result<()> {
        let path = self.path.join(name);
        let mode = fs::metadata(&path)?.permissions().mode();
        match mode & 0o007 {
            0 => Ok(()),
            _ => fs::set_permissions(path, fs::Permissions::from_mode(mode & 0o700)),
        }
    }
}

impl File for fs::File {
    fn read(&self) -> io::Result<Vec<u8>> {
        let mut file = self;
        let mut content = Vec::new();
        file.seek(SeekFrom::Start(0))?;
        file.read_to_end(&mut content)?;
        Ok(content)
    }

    fn read_into(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        #[cfg(unix)]
        return std::os::unix::fs::FileExt::read_exact_at(self, out, offset);
        #[cfg(not(unix))]
        at_offset(self, offset, |mut file| file.read_exact(out))
    }

    fn has_random_access(&self) -> bool {
        true
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        #[cfg(unix)]
        return std::os::unix::fs::FileExt::write_all_at(self, bytes, offset);
        #[cfg(not(unix))]
        at_offset(self, offset, |mut file| io::Write::write_all(&mut file, bytes))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        fs::File::set_len(self, len)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}

/// Reads or writes at an offset. The threads that share a file also share its cursor, so they take turns.
#[cfg(not(unix))]
fn at_offset(
    mut file: &fs::File,
    offset: u64,
    access: impl FnOnce(&fs::File) -> io::Result<()>,
) -> io::Result<()> {
    static CURSORS: Mutex<()> = Mutex::new(());
    let _guard = CURSORS.lock().unwrap_or_else(PoisonError::into_inner);
    file.seek(SeekFrom::Start(offset))?;
    access(file)
}

/// Opens a directory for fsync. Returns `None` on non-Unix systems, where this is neither possible nor
/// needed.
fn open_directory(directory: &Path) -> io::Result<Option<fs::File>> {
    let here = if directory.as_os_str().is_empty() { Path::new(".") } else { directory };
    cfg!(unix).then(|| fs::File::open(here)).transpose()
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    open_directory(directory)?.map_or(Ok(()), |handle| sync(&handle))
}

/// Fsyncs a directory. Some file systems, such as the shared folders of virtual machines, do not support
/// this. That error is ignored, because the host persists the directory entries itself.
fn sync(handle: &fs::File) -> io::Result<()> {
    handle.sync_all().or_else(|error| match error.kind() {
        ErrorKind::InvalidInput | ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    })
}

/// Tries to lock a file.
///
/// This must remain `flock`, which `File::try_lock` uses as well. Locks of another type would not exclude a
/// process of 0.1.0 or 0.1.1.
#[cfg(unix)]
fn try_lock(file: &fs::File) -> io::Result<()> {
    Ok(rustix::fs::flock(file, rustix::fs::FlockOperation::NonBlockingLockExclusive)?)
}

/// Tries to lock a file.
///
/// `File::try_lock` does not exist in Rust 1.88. There, the call resolves to the fallback trait below, which
/// reports `Unsupported`. On newer versions the inherent method takes precedence.
#[cfg(not(unix))]
fn try_lock(file: &fs::File) -> io::Result<()> {
    #[allow(dead_code, reason = "used by Rust 1.88 only")]
    trait Unlocked {
        fn try_lock(&self) -> io::Result<()> {
            Err(ErrorKind::Unsupported.into())
        }
    }
    impl Unlocked for fs::File {}
    #[allow(clippy::incompatible_msrv, reason = "the trait above is the fallback for Rust 1.88")]
    #[allow(clippy::useless_conversion, reason = "the standard library's `try_lock` has its own error type")]
    file.try_lock().map_err(io::Error::from)
}

#[cfg(test)]
mod tests {
    use super::{directory, sync_directory};
    use std::io::ErrorKind;

    /// Release 0.1.0 calls `File::try_lock`. Rust 1.88 does not have it, so there the call resolves to the
    /// trait, which makes the same system call.
    #[cfg(unix)]
    #[test]
    #[allow(
        unstable_name_collisions,
        clippy::incompatible_msrv,
        reason = "the trait is the fallback for Rust 1.88"
    )]
    fn lock_and_that_of_the_standard_library_exclude_each_other() {
        #[allow(dead_code, reason = "used by Rust 1.88 only")]
        trait TryLock: std::os::fd::AsFd {
            fn try_lock(&self) -> rustix::io::Result<()> {
                rustix::fs::flock(self, rustix::fs::FlockOperation::NonBlockingLockExclusive)
            }
        }
        impl TryLock for std::fs::File {}

        let path = std::env::temp_dir().join(format!("devts-rt-lock-{}", std::process::id()));
        let disk = directory(&path).unwrap();
        let held = disk.lock("lock").unwrap();
        let other = std::fs::File::open(path.join("lock")).unwrap();
        other.try_lock().unwrap_err();
        drop(held);
        other.try_lock().unwrap();
        assert_eq!(disk.lock("lock").unwrap_err().kind(), ErrorKind::WouldBlock);
        std::fs::remove_dir_all(&path).unwrap();
    }

    /// `/proc` is not backed by a disk and rejects fsync.
    #[cfg(target_os = "linux")]
    #[test]
    fn unsupported_directory_fsync_is_ignored() {
        let proc = std::path::Path::new("/proc");
        let refused = std::fs::File::open(proc).unwrap().sync_all().unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::InvalidInput);
        sync_directory(proc).unwrap();
    }
}
