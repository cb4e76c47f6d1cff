//! The file operations of Unix systems.

use super::Space;
use rustix::io::Errno;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

pub(super) fn read_at(file: &fs::File, offset: u64, out: &mut [u8]) -> io::Result<usize> {
    file.read_at(out, offset)
}

pub(super) fn write_at(file: &fs::File, offset: u64, bytes: &[u8]) -> io::Result<usize> {
    file.write_at(bytes, offset)
}

/// Runs an operation. No other program can hold a file against it.
pub(super) fn when_released<T>(mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    operation()
}

pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path)
}

/// Returns all names, because a removed file has none.
pub(super) fn without_removed(_directory: &Path, names: Vec<String>) -> Vec<String> {
    names
}

pub(super) fn sync_file(file: &fs::File) -> io::Result<()> {
    file.sync_data().or_else(|error| without_full_fsync(file, error))
}

/// On macOS, the standard library also flushes the cache of the drive. Network shares and exFAT refuse that,
/// so they get a plain fsync.
fn without_full_fsync(file: &fs::File, error: io::Error) -> io::Result<()> {
    let is_refused =
        matches!(Errno::from_io_error(&error), Some(Errno::NOTSUP | Errno::NOTTY | Errno::INVAL));
    if cfg!(target_vendor = "apple") && is_refused { Ok(rustix::fs::fsync(file)?) } else { Err(error) }
}

pub(super) fn open_directory(directory: &Path) -> io::Result<Option<fs::File>> {
    fs::File::open(directory).map(Some)
}

/// Some file systems, such as the shared folders of virtual machines, cannot fsync a directory. That error is
/// ignored, because the host persists the directory entries itself.
pub(super) fn sync_directory(handle: &fs::File) -> io::Result<()> {
    let synced = handle.sync_all().or_else(|error| without_full_fsync(handle, error));
    synced.map_err(classify_unsupported).or_else(|error| match error.kind() {
        ErrorKind::InvalidInput | ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    })
}

pub(super) fn try_lock(file: &fs::File) -> io::Result<()> {
    file.try_lock().map_err(|error| classify_unsupported(error.into()))
}

/// Gives the kind `Unsupported` to each code with that meaning. `ENOTSUP` and `EOPNOTSUPP` are one code on
/// Linux but two on macOS, and the standard library does not classify both.
fn classify_unsupported(error: io::Error) -> io::Error {
    let codes = [Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOSYS];
    match Errno::from_io_error(&error) {
        Some(code) if codes.contains(&code) => io::Error::new(ErrorKind::Unsupported, error),
        _ => error,
    }
}

#[cfg(not(target_vendor = "apple"))]
pub(super) fn space(directory: &Path) -> io::Result<Space> {
    let volume = rustix::fs::statvfs(directory)?;
    Ok(space_in_bytes(volume.f_blocks, volume.f_bavail, volume.f_frsize))
}

/// The `statvfs` of macOS counts blocks in 32 bits, which wrap at 16 TiB with blocks of 4 KiB.
#[cfg(target_vendor = "apple")]
pub(super) fn space(directory: &Path) -> io::Result<Space> {
    let volume = rustix::fs::statfs(directory)?;
    Ok(space_in_bytes(volume.f_blocks, volume.f_bavail, volume.f_bsize.into()))
}

fn space_in_bytes(total_blocks: u64, available_blocks: u64, block_size: u64) -> Space {
    Space {
        total: total_blocks.saturating_mul(block_size),
        available: available_blocks.saturating_mul(block_size),
    }
}

pub(super) fn private_directory() -> fs::DirBuilder {
    let mut builder = fs::DirBuilder::new();
    builder.mode(0o700);
    builder
}

pub(super) fn private_file() -> fs::OpenOptions {
    let mut options = fs::File::options();
    options.mode(0o600);
    options
}

/// Access for the group alone was granted on purpose, for example through `fsGroup` in Kubernetes.
pub(super) fn make_private(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    match mode & 0o007 {
        0 => Ok(()),
        _ => fs::set_permissions(path, fs::Permissions::from_mode(mode & 0o700)),
    }
}

#[cfg(test)]
mod tests {
    use super::{Errno, ErrorKind, Space, classify_unsupported, space_in_bytes};

    #[test]
    fn only_the_codes_of_a_missing_feature_count_as_unsupported() {
        let kind = |code: Errno| classify_unsupported(code.into()).kind();
        assert_eq!([Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOSYS].map(kind), [ErrorKind::Unsupported; 3]);
        assert_eq!(kind(Errno::WOULDBLOCK), ErrorKind::WouldBlock);
        assert!(![Errno::NOLCK, Errno::IO].map(kind).contains(&ErrorKind::Unsupported));
    }

    #[test]
    fn space_of_a_large_volume_does_not_wrap() {
        const TIB: u64 = 1 << 40;
        let space = space_in_bytes(20 * TIB / 4096, 17 * TIB / 4096, 4096);
        assert_eq!(space, Space { total: 20 * TIB, available: 17 * TIB });
    }
}
