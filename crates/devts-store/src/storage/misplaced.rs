//! Finds backup files that are near a store's data, but not where the store restores them from.

use super::archive::header::{HEAD_LEN, Head};
use super::backup::{FILE, RECEIVED};
use devts::rt::Disk;
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the backups in a store's own directory that have another name than the store looks for.
pub(crate) fn misnamed_backups(disk: &dyn Disk, directory: &Path) -> Vec<PathBuf> {
    let mut found = backups_in(disk, directory);
    found.retain(|path| !path.ends_with(FILE) && !path.to_string_lossy().contains(RECEIVED));
    found
}

/// Returns the backups in a directory.
pub(crate) fn backups_in(disk: &dyn Disk, directory: &Path) -> Vec<PathBuf> {
    let mut names = disk.list().unwrap_or_default();
    // A simulated disk also lists the files of subdirectories.
    names.retain(|name| !name.contains('/') && !is_journal_file(name) && is_backup(disk, directory, name));
    names.sort();
    names.into_iter().map(|name| directory.join(name)).collect()
}

fn is_journal_file(name: &str) -> bool {
    let is_numbered = |prefix| name.strip_prefix(prefix).is_some_and(|rest| rest.parse::<u64>().is_ok());
    is_numbered("log-") || is_numbered("state-") || name.starts_with("replaced-") || name == "lock"
}

/// Returns whether a file starts like a backup.
pub(crate) fn is_backup(disk: &dyn Disk, directory: &Path, name: &str) -> bool {
    let path = directory.join(name);
    let mut head = [0; HEAD_LEN];
    let read = disk.open_read_only(name).and_then(|mut file| {
        // An unrelated file can be huge, so bypass a disk that would read all of it.
        if !file.has_random_access() && !directory.as_os_str().is_empty() && path.is_file() {
            file = Box::new(fs::File::open(path)?);
        }
        file.read_into(0, &mut head)
    });
    read.is_ok() && Head::of(&head).is_some()
}
