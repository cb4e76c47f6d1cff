//! Implements [`Disk`] for a real directory. What differs between operating systems is in [`os`].

use super::{Disk, File, Lock, Space, os};
use std::fmt::Display;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// Opens a directory on the real file system, creating it and any missing parents.
///
/// On Unix, new directories get the mode 0700 and new files 0600. An existing directory keeps its mode,
/// because it may serve other purposes too.
///
/// On Windows, an operation waits for up to 5 s while another program, such as a virus scanner, holds its
/// file.
///
/// A relative path is resolved once, so a later change of the working directory does not move the data.
pub fn directory(path: &Path) -> io::Result<Arc<dyn Disk>> {
    let path = &absolute(path);
    let is_new = |path: &&Path| !path.as_os_str().is_empty() && !path.is_dir();
    let new: Vec<&Path> = path.ancestors().take_while(is_new).collect();
    if !new.is_empty() {
        os::private_directory().recursive(true).create(path).map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => ErrorKind::NotADirectory.into(),
            _ => error,
        })?;
        // Fsync the parent of each new directory, so that the directories survive a power loss too.
        new.iter().filter_map(|path| path.parent()).try_for_each(sync_directory)?;
    }
    Ok(Arc::new(Directory { path: path.to_path_buf(), handle: Mutex::default() }))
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

    /// A store may name its files after the keys of its clients.
    fn path_of(&self, name: &str) -> io::Result<PathBuf> {
        if !Path::new(name).components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
        {
            let text = format!("cannot use {name:?} as a file name, because it leads out of the directory");
            return Err(io::Error::new(ErrorKind::InvalidInput, text));
        }
        Ok(self.path.join(name))
    }

    fn file(&self, name: &str) -> io::Result<fs::File> {
        let mut options = os::private_file();
        options.read(true).write(true).create(true).truncate(false);
        let path = self.path_of(name)?;
        os::when_released(|| options.open(&path)).map_err(name_if_denied(path.display()))
    }
}

impl Disk for Directory {
    fn directory_path(&self) -> Option<&Path> {
        Some(&self.path)
    }

    fn space(&self) -> Option<Space> {
        // A file system without a size, such as an unlimited tmpfs, reports no blocks at all.
        os::space(&self.path).ok().filter(|space| space.total > 0)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(Box::new(self.file(name)?))
    }

    // Unlike `open`, this needs no write permission and never creates the file.
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let path = self.path_of(name)?;
        // Not all systems use this error kind for a directory.
        os::when_released(|| fs::read(&path))
            .map_err(|error| if path.is_dir() { ErrorKind::IsADirectory.into() } else { error })
            .map_err(name_if_denied(path.display()))
    }

    fn open_read_only(&self, name: &str) -> io::Result<Box<dyn File>> {
        let path = self.path_of(name)?;
        Ok(Box::new(open_regular_file(&path).map_err(name_if_denied(path.display()))?))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let entries = fs::read_dir(&self.path).map_err(name_if_denied(self.path.display()))?;
        let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        Ok(os::without_removed(&self.path, names.collect::<io::Result<_>>()?))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path_of(name)?;
        os::remove(&path).map_err(name_if_denied(path.display()))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let from = self.path_of(from)?;
        let to = self.path_of(to)?;
        os::rename(&from, &to).map_err(name_if_denied(format_args!("{} or {}", from.display(), to.display())))
    }

    fn sync(&self) -> io::Result<()> {
        let open = self.handle().upgrade();
        let synced = match open {
            Some(handle) => os::sync_directory(&handle),
            None => sync_directory(&self.path),
        };
        synced.map_err(name_if_denied(self.path.display()))
    }

    fn lock(&self, name: &str) -> io::Result<Lock> {
        let file = self.file(name)?;
        os::try_lock(&file).map_err(explain_if_unsupported(&self.path))?;
        let handle = os::open_directory(&self.path)?.map(Arc::new);
        *self.handle() = handle.as_ref().map(Arc::downgrade).unwrap_or_default();
        let registered = fs::canonicalize(&self.path).ok().map(LockedHere::register);
        Ok(Box::new((file, handle, registered)))
    }

    fn make_private(&self, name: &str) -> io::Result<()> {
        os::make_private(&self.path_of(name)?)
    }
}

/// Without a lock, the old and the new process of a restart could write the same journal.
fn explain_if_unsupported(directory: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| match error.kind() {
        ErrorKind::Unsupported => {
            let text = format!(
                "cannot lock {}, because its file system has no file locks: use a local disk",
                directory.display()
            );
            io::Error::new(ErrorKind::Unsupported, text)
        }
        _ => error,
    }
}

/// Adds the path to a denial of access. The system's error names no file, and on Windows it may concern only
/// one, which another program holds. Other errors stay as they are, because callers check their codes.
fn name_if_denied(path: impl Display) -> impl FnOnce(io::Error) -> io::Error {
    move |error| match error.kind() {
        ErrorKind::PermissionDenied => io::Error::new(error.kind(), format!("cannot access {path}: {error}")),
        _ => error,
    }
}

fn open_regular_file(path: &Path) -> io::Result<fs::File> {
    match fs::metadata(path)? {
        found if found.is_file() => os::when_released(|| fs::File::open(path)),
        found if found.is_dir() => Err(ErrorKind::IsADirectory.into()),
        // Opening a named pipe would block until it has a writer.
        _ => Err(io::Error::new(ErrorKind::InvalidInput, "not a regular file")),
    }
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    let here = if directory.as_os_str().is_empty() { Path::new(".") } else { directory };
    os::open_directory(here)?.map_or(Ok(()), |handle| os::sync_directory(&handle))
}

#[cfg(all(test, unix))]
mod tests {
    use super::directory;
    use std::io::ErrorKind;

    #[test]
    fn lock_and_that_of_the_standard_library_exclude_each_other() {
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
        super::sync_directory(proc).unwrap();
    }
}
