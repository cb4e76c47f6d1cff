//! Defines the handle to an open file on a simulated disk.

use super::{Disk, State};
use std::fmt;
use std::io;
use std::sync::MutexGuard;

/// An open file on a simulated disk. Writes become durable when [`sync`](File::sync) returns.
///
/// It can serve as the backend of a storage engine such as redb:
///
/// ```
/// use devts_sim::{Disk, File};
/// use std::io;
///
/// #[derive(Debug)]
/// struct Backend(File);
///
/// impl Backend { // `impl redb::StorageBackend for Backend`
///     fn len(&self) -> io::Result<u64> { self.0.len() }
///     fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> { self.0.read_exact_at(offset, out) }
///     fn set_len(&self, len: u64) -> io::Result<()> { self.0.set_len(len) }
///     fn sync_data(&self) -> io::Result<()> { self.0.sync() }
///     fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> { self.0.write_at(offset, data) }
/// }
///
/// let backend = Backend(Disk::new().open("db")?);
/// backend.set_len(4096)?;
/// backend.write(8, b"page")?;
/// backend.sync_data()?;
/// let mut page = [0; 4];
/// backend.read(8, &mut page)?;
/// assert_eq!((&page, backend.len()?), (b"page", 4096));
/// # Ok::<(), io::Error>(())
/// ```
pub struct File {
    pub(super) disk: Disk,
    pub(super) file: u64,
    /// The generation number of the process that opened the file.
    pub(super) process: u64,
    pub(super) is_writable: bool,
}

#[expect(clippy::len_without_is_empty, reason = "a length in bytes, as in `std::fs::Metadata`")]
impl File {
    /// Returns the length of the file in bytes.
    ///
    /// # Errors
    ///
    /// Returns `NotConnected` if the process that opened the file has crashed. The same applies to all other
    /// methods.
    pub fn len(&self) -> io::Result<u64> {
        Ok(self.state()?.stored_file(self.file).content.len())
    }

    /// Reads bytes starting at `offset` and returns how many were read. A short read only occurs at the end
    /// of the file.
    ///
    /// # Errors
    ///
    /// See [`len`](File::len).
    pub fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<usize> {
        Ok(self.state()?.stored_file(self.file).content.read(offset, out))
    }

    /// Reads exactly enough bytes to fill `out`, starting at `offset`.
    ///
    /// # Errors
    ///
    /// Returns `UnexpectedEof` if the file is too short. See also [`len`](File::len).
    pub fn read_exact_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        if self.read_at(offset, out)? < out.len() {
            let text = format!("the file ends before byte {}", offset.saturating_add(out.len() as u64));
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
        }
        Ok(())
    }

    /// Writes all bytes at `offset`, extending the file if necessary. Files are not sparse: a hole before
    /// `offset` reads as zeros and takes up space.
    ///
    /// # Errors
    ///
    /// Returns `StorageFull` if the disk is full, after writing the part that fits. Returns `FileTooLarge`,
    /// without writing anything, if the file would exceed 1 GiB. See also [`len`](File::len).
    pub fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.writable()?.write(self.file, offset, bytes)
    }

    /// Appends bytes to the file and returns the offset at which they were written.
    ///
    /// # Errors
    ///
    /// See [`write_at`](File::write_at).
    pub fn append(&self, bytes: &[u8]) -> io::Result<u64> {
        let mut state = self.writable()?;
        let offset = state.stored_file(self.file).content.len();
        state.write(self.file, offset, bytes)?;
        Ok(offset)
    }

    /// Truncates the file, or extends it with zeros. The zeros take up space.
    ///
    /// # Errors
    ///
    /// Returns `StorageFull` or `FileTooLarge` and leaves the file unchanged if it cannot grow to `len`. See
    /// also [`len`](File::len).
    pub fn set_len(&self, len: u64) -> io::Result<()> {
        self.writable()?.set_len(self.file, len)
    }

    /// Makes the file's content, length and name durable, like `fsync`.
    ///
    /// # Errors
    ///
    /// Returns `EIO` after [`Disk::fail_next_sync`]. The unsynced data may then be lost even if a later fsync
    /// succeeds. See also [`len`](File::len).
    pub fn sync(&self) -> io::Result<()> {
        self.state()?.sync(self.file)
    }

    fn writable(&self) -> io::Result<MutexGuard<'_, State>> {
        if !self.is_writable {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "the file was opened read-only"));
        }
        self.state()
    }

    fn state(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.disk.lock();
        if state.process != self.process {
            let gone = "the process that opened this file has crashed: open it again";
            return Err(io::Error::new(io::ErrorKind::NotConnected, gone));
        }
        Ok(state)
    }
}

impl Drop for File {
    fn drop(&mut self) {
        let Ok(mut state) = self.state() else { return };
        state.stored_file(self.file).handles -= 1;
        state.collect();
    }
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("File").field("file", &self.file).finish_non_exhaustive()
    }
}
