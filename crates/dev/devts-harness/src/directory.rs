//! Temporary directories.

use crate::{Error, Result};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::{env, fs, process};

/// An empty temporary directory, which is removed on drop.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    is_kept: bool,
}

impl Directory {
    /// Creates a directory with `name` in its unique name.
    ///
    /// # Panics
    ///
    /// Panics if the directory cannot be created.
    pub fn new(name: &str) -> Directory {
        Directory::within(&env::temp_dir(), name).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Like [`new`](Self::new), but in `parent`, which is created if it is missing.
    pub fn within(parent: &Path, name: &str) -> Result<Directory> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let path = parent.join(format!("devts-{name}-{}-{}", process::id(), COUNT.fetch_add(1, Relaxed)));
        // A killed process with the same id may have left it behind.
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path)
            .map_err(|error| Error(format!("cannot create {}: {error}", path.display())))?;
        Ok(Directory { path, is_kept: false })
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Leaves the directory in place on drop, so that it can be inspected after a failure.
    pub fn keep(&mut self) {
        self.is_kept = true;
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if !self.is_kept
            && let Err(error) = fs::remove_dir_all(&self.path)
            && self.path.exists()
        {
            eprintln!("cannot remove {}: {error}", self.path.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_with_one_name_are_distinct_and_removed_on_drop() {
        let [dropped, kept] = ["same"; 2].map(Directory::new);
        let path = dropped.path().to_owned();
        fs::write(path.join("file"), "").unwrap();
        drop(dropped);
        assert!(!path.exists() && kept.path().exists());
    }
}
