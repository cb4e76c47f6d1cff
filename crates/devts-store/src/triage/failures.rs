//! Recognizes a command that has already ended the previous process.
//!
//! The file holds the index of the last command that has failed (8 bytes, little endian). It is only a hint,
//! so it is not synced, and errors are ignored. Losing it costs one more restart.

use devts::rt::Disk;
use std::sync::{Arc, OnceLock};

const FILE: &str = ".failed";

/// The default has no file, and recognizes nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Failures {
    disk: Option<Arc<dyn Disk>>,
    /// Set by the first failure of this process: its index, if the previous process has failed there too.
    repeated: Arc<OnceLock<Option<u64>>>,
}

impl Failures {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Failures {
        Failures { disk: Some(disk), repeated: Arc::default() }
    }

    /// Records that the command at this index cannot be applied. This blocks.
    pub(crate) fn record(&self, index: u64) {
        let Some(disk) = &self.disk else { return };
        self.repeated.get_or_init(|| {
            let has_failed_before = disk.read(FILE).is_ok_and(|file| file == index.to_le_bytes());
            _ = disk.open(FILE).and_then(|file| file.write_at(0, &index.to_le_bytes()));
            has_failed_before.then_some(index)
        });
    }

    /// Returns the index of a command that has failed both in this process and in an earlier one.
    pub(crate) fn repeated(&self) -> Option<u64> {
        *self.repeated.get()?
    }
}
