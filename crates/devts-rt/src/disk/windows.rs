//! The file operations of Windows, which differ from those of Unix in two ways that matter here:
//!
//! - Another program can hold a file so that it cannot be opened, renamed, removed or truncated. Virus
//!   scanners and indexers do that for a moment after each change, so such an operation is retried.
//! - On FAT and on network shares, a removed file keeps its name until its last handle is closed. So a file
//!   is renamed before it is removed, and listings leave out such names.

use super::Space;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::windows::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How long an operation waits for another program to release its file.
const HOLD_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_millis(100);
/// The start of the name of a file that has been removed, but may still be open.
const REMOVED: &str = ".devts-removed-";

const ERROR_INVALID_FUNCTION: i32 = 1;
const ERROR_ACCESS_DENIED: i32 = 5;
const ERROR_SHARING_VIOLATION: i32 = 32;
const ERROR_LOCK_VIOLATION: i32 = 33;
const ERROR_NOT_SUPPORTED: i32 = 50;
const ERROR_INVALID_PARAMETER: i32 = 87;
const ERROR_USER_MAPPED_FILE: i32 = 1224;
/// Lets `CreateFile` open a directory.
const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;

pub(super) fn sync_file(file: &fs::File) -> io::Result<()> {
    file.sync_data()
}

pub(super) fn read_at(file: &fs::File, offset: u64, out: &mut [u8]) -> io::Result<usize> {
    file.seek_read(out, offset)
}

pub(super) fn write_at(file: &fs::File, offset: u64, bytes: &[u8]) -> io::Result<usize> {
    file.seek_write(bytes, offset)
}

/// Runs an operation, and retries it while another program holds its file.
pub(super) fn when_released<T>(operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    retry(is_held, operation)
}

fn is_held(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(ERROR_SHARING_VIOLATION | ERROR_LOCK_VIOLATION | ERROR_USER_MAPPED_FILE)
    )
}

fn retry<T>(
    is_transient: impl Fn(&io::Error) -> bool,
    mut operation: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let deadline = Instant::now() + HOLD_TIMEOUT;
    let mut backoff = Duration::from_millis(1);
    loop {
        match operation() {
            Err(error) if is_transient(&error) && Instant::now() < deadline => std::thread::sleep(backoff),
            result => return result,
        }
        backoff = MAX_BACKOFF.min(backoff * 2);
    }
}

pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    // An open target causes the same error as a missing permission.
    let is_target_open =
        |error: &io::Error| error.raw_os_error() == Some(ERROR_ACCESS_DENIED) && to.is_file();
    retry(|error| is_held(error) || is_target_open(error), || fs::rename(from, to))
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    if fs::symlink_metadata(path)?.is_dir() {
        return Err(ErrorKind::IsADirectory.into());
    }
    let number = COUNT.fetch_add(1, Ordering::Relaxed);
    let removed = path.with_file_name(format!("{REMOVED}{}-{number}", std::process::id()));
    match rename(path, &removed) {
        Ok(()) => {
            _ = when_released(|| fs::remove_file(&removed)); // after a failure, the next listing retries
            Ok(())
        }
        Err(error) if is_held(&error) => Err(error),
        // The new name may be too long, or may need space on a full disk.
        Err(_) => when_released(|| fs::remove_file(path)),
    }
}

/// Leaves out the names of removed files, and completes the removals that a crash has interrupted.
pub(super) fn without_removed(directory: &Path, names: Vec<String>) -> Vec<String> {
    let (removed, others): (Vec<_>, _) = names.into_iter().partition(|name| name.starts_with(REMOVED));
    removed.iter().for_each(|name| _ = fs::remove_file(directory.join(name)));
    others
}

/// Flushing needs write access, which the permissions can deny, and so can a program that holds the directory
/// for as long as it runs. This then returns `None`, and NTFS persists the entries with the next flush of a
/// file.
pub(super) fn open_directory(directory: &Path) -> io::Result<Option<fs::File>> {
    match fs::File::options().write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(directory) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied || is_held(&error) => Ok(None),
        opened => opened.map(Some),
    }
}

/// Network shares cannot flush a directory, and report that in several ways.
pub(super) fn sync_directory(handle: &fs::File) -> io::Result<()> {
    handle.sync_all().or_else(|error| match error.raw_os_error() {
        Some(
            ERROR_INVALID_FUNCTION | ERROR_ACCESS_DENIED | ERROR_NOT_SUPPORTED | ERROR_INVALID_PARAMETER,
        ) => Ok(()),
        _ => Err(error),
    })
}

pub(super) fn try_lock(file: &fs::File) -> io::Result<()> {
    Ok(file.try_lock()?)
}

pub(super) fn space(directory: &Path) -> io::Result<Space> {
    let volume = fs4::statvfs(directory)?;
    Ok(Space { total: volume.total_space(), available: volume.available_space() })
}

// Files and directories inherit the permissions of their parent.

pub(super) fn private_directory() -> fs::DirBuilder {
    fs::DirBuilder::new()
}

pub(super) fn private_file() -> fs::OpenOptions {
    fs::File::options()
}

pub(super) fn make_private(_path: &Path) -> io::Result<()> {
    Ok(())
}
