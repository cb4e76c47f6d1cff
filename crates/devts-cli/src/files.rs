//! Writes files durably, and buffers pipes in temporary files.

use crate::output::note;
use std::fmt::Display;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Seek};
use std::path::{Path, PathBuf};
use tempfile::TempPath;

/// Linux follows this many symbolic links before it reports a loop.
const MAX_LINKS: usize = 40;

/// A temporary file that atomically creates or replaces another one. It is removed if it is dropped first.
pub(crate) struct AtomicFile {
    pub(crate) file: File,
    temporary: TempPath,
    target: PathBuf,
}

impl AtomicFile {
    /// A new file is private, and a replaced one keeps its permissions. Symbolic links are followed, even if
    /// their target does not exist yet.
    ///
    /// Returns `None` for a pipe, a device or an unlinked file (`/dev/stdout` can be any of these), which a
    /// rename cannot replace.
    pub(crate) fn of(path: &Path) -> io::Result<Option<AtomicFile>> {
        let existing = match fs::metadata(path) {
            Ok(existing) if existing.is_dir() => return Err(ErrorKind::IsADirectory.into()),
            Ok(existing) => Some(existing),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let target = follow_links(path)?;
        if existing.is_some() && !target.is_file() {
            return Ok(None);
        }
        let target = std::path::absolute(target)?;
        let (Some(directory), Some(name)) = (target.parent(), target.file_name()) else {
            return Err(ErrorKind::IsADirectory.into());
        };
        let (file, temporary) =
            tempfile::Builder::new().prefix(name).make_in(directory, create)?.into_parts();
        let atomic = AtomicFile { file, temporary, target };
        existing.map_or(Ok(()), |existing| copy_permissions(&existing, &atomic.file))?;
        Ok(Some(atomic))
    }

    pub(crate) fn commit(self) -> io::Result<()> {
        devts::rt::File::sync(&self.file)?;
        rename(&self.temporary, &self.target)?;
        sync_parent(&self.target)
    }
}

/// Renames a file within its directory. Unlike `fs::rename`, this waits for a virus scanner that holds it.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let [from_name, to_name] = [from, to].map(|path| path.file_name()?.to_str());
    match (std::path::absolute(to)?.parent(), from_name, to_name) {
        (Some(parent), Some(from), Some(to)) => devts::rt::directory(parent)?.rename(from, to),
        _ => fs::rename(from, to),
    }
}

/// Creates a private file without a name, as a buffer for a pipe. Returns `None` if there is no writable
/// directory for temporary files, as in many containers.
pub(crate) fn spool() -> Option<File> {
    tempfile::tempfile().ok()
}

/// Reports that a write to a [`spool`] has failed.
pub(crate) fn note_spool_error(why: impl Display) {
    let directory = std::env::temp_dir();
    note(format!("cannot buffer the backup in TMPDIR ({}), using memory: {why}", directory.display()));
}

/// Writes the whole content of `spool` to a pipe or a device.
pub(crate) fn drain(mut spool: File, path: &Path) -> io::Result<()> {
    spool.rewind()?;
    io::copy(&mut spool, &mut File::create(path)?).map(drop)
}

/// Fsyncs the directory that contains an existing file, so that its name survives a power loss.
pub(crate) fn sync_parent(file: &Path) -> io::Result<()> {
    let file = std::path::absolute(file)?;
    let Some(parent) = file.parent() else { return Ok(()) };
    match devts::rt::directory(parent)?.sync() {
        // A write-only drop directory cannot be opened, so there is no way to fsync it.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    }
}

/// Follows a chain of symbolic links. Unlike with `canonicalize`, the final target need not exist.
fn follow_links(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_path_buf();
    for _ in 0..=MAX_LINKS {
        if !path.is_symlink() {
            return Ok(path);
        }
        let target = fs::read_link(&path)?;
        path.pop(); // a relative target starts in the directory of the link
        path.push(target);
    }
    Err(io::Error::other("too many levels of symbolic links"))
}

/// Creates the temporary file. It starts out private even if it replaces a public file: a reader that opened
/// it before its permissions are set would keep access. On Windows, the files that `tempfile` creates itself
/// would stay marked as temporary after the rename.
fn create(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

#[cfg(unix)]
fn copy_permissions(from: &Metadata, to: &File) -> io::Result<()> {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};

    // Only root can change the owner of a file. Other users end up owning the new file themselves.
    _ = fchown(to, Some(from.uid()), None);
    _ = fchown(to, None, Some(from.gid()));
    let created = to.metadata()?;
    let mut mode = from.mode() & 0o777;
    if created.gid() != from.gid() {
        mode &= !0o070; // these permissions were meant for another group
    }
    // File systems without permissions, such as FAT, report one mode for all files and refuse to change it.
    if created.mode() & 0o777 == mode {
        return Ok(());
    }
    to.set_permissions(fs::Permissions::from_mode(mode))
}

#[cfg(not(unix))]
fn copy_permissions(from: &Metadata, to: &File) -> io::Result<()> {
    to.set_permissions(from.permissions())
}
