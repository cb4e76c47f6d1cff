//! The storage interface of a node, and its implementation on the real file system.

mod directory;
mod file;
#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod os;
mod paced;

pub(crate) use directory::absolute;
pub use directory::{directory, is_locked_by_this_process};
pub use paced::PacedWriter;

use std::any::Any;
use std::fmt::Debug;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// A directory in which a node stores its files. All methods block, so devts calls them outside the executor,
/// as with [`Runtime::blocking`](crate::Runtime::blocking).
///
/// Only synced data survives a power loss. A file's content is durable after [`File::sync`], and its
/// directory entry is durable after [`Disk::sync`].
///
/// A name that leads out of the directory, such as `../outside`, is refused. Many file systems ignore case
/// or limit a name to 255 bytes, so encode or hash a client's key before you use it as a name.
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
    /// Removes a file. Its name is free at once, and its open handles keep working.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Renames a file, replacing `to` if it exists. `from` may be open, but close `to` first: some file
    /// systems of Windows refuse to replace an open file.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Fsyncs the directory, which makes earlier creations, renames and removals durable.
    fn sync(&self) -> io::Result<()>;
    /// Takes an exclusive lock on a file, which is created if necessary. The lock is held until the returned
    /// guard is dropped. Fails with `WouldBlock` if the file is already locked.
    fn lock(&self, name: &str) -> io::Result<Lock>;
    /// Restricts an existing file to its owner if it is open to all users. The name `.` means the directory
    /// itself. The default does nothing, which is right for a disk without permissions.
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
