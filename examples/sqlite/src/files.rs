//! The database files of one instance.
//!
//! Each install creates a file with the next generation number, such as `2.db`. SQLite finds the write-ahead
//! log by the name of the database, so reusing a name would mix the new file with the log of the old one.

use devts::rt::Lock;
use devts::{Error, Result};
use devts_store::Snapshot;
use rusqlite::{Connection, OpenFlags};
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::sync::RwLock;

/// One fsync of gigabytes would stall every other fsync on the disk, including those of the Raft log.
const FSYNC_BYTES: usize = 8 << 20;
const UNPOISONED: &str = "no code panics while it holds the lock";

pub(crate) struct Files {
    directory: PathBuf,
    generation: RwLock<u64>,
    /// Keeps a second process from removing an install that is in progress.
    _lock: Lock,
}

impl Files {
    pub(crate) fn open(directory: PathBuf) -> Result<Files> {
        let lock = devts::rt::directory(&directory)?.lock("lock").map_err(|error| {
            Error::msg(format!("cannot lock {}: {error}. Is another process using it?", directory.display()))
        })?;
        let mut newest = 0;
        for entry in fs::read_dir(&directory)? {
            let name = entry?.file_name();
            let generation = name.to_str().and_then(|name| name.strip_suffix(".db")?.parse().ok());
            newest = newest.max(generation.unwrap_or(0));
        }
        let files = Files { directory, generation: RwLock::new(newest), _lock: lock };
        files.remove_unused()?;
        Ok(files)
    }

    pub(crate) fn current(&self) -> PathBuf {
        self.path(*self.generation.read().expect(UNPOISONED))
    }

    fn path(&self, generation: u64) -> PathBuf {
        self.directory.join(format!("{generation}.db"))
    }

    /// Opens a connection that keeps seeing the current state, regardless of later writes and installs.
    pub(crate) fn pin(&self) -> Result<Connection> {
        // The lock keeps an install from removing the files until the first read has opened them all.
        let generation = self.generation.read().expect(UNPOISONED);
        let reader = Connection::open_with_flags(self.path(*generation), OpenFlags::SQLITE_OPEN_READ_ONLY)?;
        reader.execute_batch("BEGIN; SELECT 1 FROM sqlite_schema LIMIT 0")?;
        Ok(reader)
    }

    /// Writes the snapshot into a new file, and makes that file the current one with an atomic rename.
    pub(crate) fn receive(&self, snapshot: Snapshot, position: &[u8]) -> Result {
        let incoming = self.directory.join("incoming.db");
        let mut file = File::create(&incoming)?;
        let mut unsynced = 0;
        for pages in snapshot {
            let pages = pages?;
            file.write_all(&pages)?;
            unsynced += pages.len();
            if unsynced >= FSYNC_BYTES {
                file.sync_data()?;
                unsynced = 0;
            }
        }
        let connection = Connection::open(&incoming)?;
        connection.pragma_update(None, "journal_mode", "OFF")?;
        store_position(&connection, Some(position))?;
        connection.pragma_update(None, "journal_mode", "WAL")?;
        drop(connection);
        file.sync_all()?;
        // Closing any descriptor of a file releases all POSIX locks of the process on it, so this one must
        // be closed before a reader can open the database.
        drop(file);

        let mut generation = self.generation.write().expect(UNPOISONED);
        fs::rename(incoming, self.path(*generation + 1))?;
        *generation += 1;
        Ok(())
    }

    /// Makes the last rename durable, and then removes earlier generations and incomplete installs.
    pub(crate) fn remove_unused(&self) -> Result {
        File::open(&self.directory)?.sync_all()?;
        for entry in fs::read_dir(&self.directory)? {
            let path = entry?.path();
            let stem = path.file_stem().unwrap_or_default().to_string_lossy();
            let is_ours = stem == "incoming" || stem.parse::<u64>().is_ok();
            if is_ours && path.file_stem() != self.current().file_stem() {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

pub(crate) fn store_position(connection: &Connection, position: Option<&[u8]>) -> Result {
    connection.prepare_cached("REPLACE INTO _devts (rowid, position) VALUES (0, ?)")?.execute([position])?;
    Ok(())
}
