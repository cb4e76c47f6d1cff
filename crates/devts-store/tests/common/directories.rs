//! Temporary directories for stores on a real file system.

use devts::Builder;
use devts_store::Store;
use std::path::{Path, PathBuf};

pub(crate) struct Directory(pub(crate) PathBuf);

impl Directory {
    pub(crate) fn new(name: &str) -> Directory {
        Directory(std::env::temp_dir().join(format!("devts-{name}-{}", std::process::id())))
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Returns a builder for a single-node store.
pub(crate) fn start(directory: &Path) -> Builder<Store> {
    devts::join((), Store::on(devts::rt::directory(directory).unwrap())).expect(1)
}
