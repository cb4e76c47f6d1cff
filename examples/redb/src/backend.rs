//! Runs redb on a [`Disk`], which is a directory in production and a simulated disk in tests.

use devts::rt::{Disk, File, Lock};
use redb::{BackendError, Database, DatabaseError, StorageBackend, StorageError};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const FILE: &str = "data.redb";
const NEW_FILE: &str = "new.redb";
const CACHE_BYTES: usize = 64 << 20;
/// redb fsyncs only when it commits, and an install writes the whole state in one transaction. One fsync of
/// gigabytes would stall every other fsync on the disk, including those of the Raft log.
const FSYNC_BYTES: usize = 8 << 20;

/// Opens the database. A new one is passed to `initialize` first.
pub(crate) fn open(
    disk: &dyn Disk,
    initialize: impl FnOnce(&Database) -> devts::Result,
) -> devts::Result<Database> {
    let lock = disk.lock("lock")?;
    // redb refuses a file whose creation was interrupted, so the file gets its name once it is complete.
    let is_new = !disk.list()?.iter().any(|name| name == FILE);
    let file = disk.open(if is_new { NEW_FILE } else { FILE })?;
    if is_new {
        file.set_len(0)?;
    }
    let backend = Backend { file, unsynced: AtomicUsize::new(0), _lock: lock };
    let database = Database::builder()
        .set_cache_size(CACHE_BYTES)
        .set_check_integrity_on_open(true) // reads verify no checksum
        .create_with_backend(backend)
        .map_err(explain)?;
    if is_new {
        initialize(&database)?;
        disk.rename(NEW_FILE, FILE)?;
    }
    disk.sync()?;
    Ok(database)
}

fn explain(error: DatabaseError) -> devts::Error {
    match error {
        DatabaseError::Storage(StorageError::Corrupted(why)) => devts::Error::msg(format!(
            "cannot open `{FILE}`, because it is corrupted: {why}. Move the file away and restart, so that this \
             instance gets the data of its peers, or restore a backup"
        )),
        error => error.into(),
    }
}

#[derive(Debug)]
struct Backend {
    file: Box<dyn File>,
    unsynced: AtomicUsize,
    _lock: Lock,
}

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.size()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.file.read_into(offset, out)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.file.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.unsynced.store(0, Relaxed);
        Ok(self.file.sync()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.file.write_at(offset, data)?;
        let unsynced = self.unsynced.fetch_add(data.len(), Relaxed) + data.len();
        if unsynced >= FSYNC_BYTES { self.sync_data() } else { Ok(()) }
    }
}
