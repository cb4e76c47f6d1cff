//! Copies SQLite's write-ahead log into the database while writes continue.
//!
//! No command is applied during `sync`, and its checkpoint can take a second if the changed pages are
//! scattered over a large file. With these checkpoints, only the newest pages are left for it.

use crate::files::Files;
use devts::{Error, Result};
use rusqlite::{Connection, Row};
use std::fs::File;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// A checkpoint starts whenever the log has grown by this many pages.
const PAGES: i64 = 1024;
/// The pause between two fsyncs during a checkpoint.
const FSYNC_PAUSE: Duration = Duration::from_millis(5);

/// Runs one checkpoint at a time, on a thread of its own.
#[derive(Default)]
pub(crate) struct Checkpoints {
    running: Option<JoinHandle<Result>>,
    /// The length of the log when the last checkpoint started, in pages. A reader can keep a checkpoint from
    /// copying anything, and each batch would then start another one.
    started_at: i64,
    /// Kept for `sync` to report, because a second fsync can succeed although the data is lost.
    failure: Option<Error>,
}

impl Checkpoints {
    /// After an error, the pages are left to the next checkpoint.
    pub(crate) fn start_if_due(&mut self, writer: &Connection, files: &Files) -> Result {
        if self.running.as_ref().is_some_and(|running| !running.is_finished()) {
            return Ok(());
        }
        self.wait();
        let lengths = |row: &Row| Ok((row.get::<_, i64>(1)?, row.get::<_, i64>(2)?));
        let (pages, copied) = writer.pragma_update_and_check(None, "wal_checkpoint", "NOOP", lengths)?;
        if pages < self.started_at {
            self.started_at = 0; // the log has restarted
        }
        if pages < self.started_at.max(copied) + PAGES || self.failure.is_some() {
            return Ok(());
        }
        self.started_at = pages;
        let connection = files.pin_for_checkpoint()?;
        let database = files.descriptor()?;
        let checkpoint = move || run(&connection, &database, 1);
        self.running = Some(thread::Builder::new().name("sqlite-copy".into()).spawn(checkpoint)?);
        Ok(())
    }

    /// Waits for the running checkpoint, which would make SQLite refuse any other.
    pub(crate) fn wait(&mut self) {
        if let Some(running) = self.running.take() {
            self.failure =
                running.join().unwrap_or_else(|_| Err(Error::msg("a checkpoint has panicked"))).err();
        }
    }

    /// Like `wait`, and fails if a checkpoint has failed since the last call.
    pub(crate) fn finish(&mut self) -> Result {
        self.wait();
        self.started_at = 0; // the caller restarts the log
        self.failure.take().map_or(Ok(()), Err)
    }
}

impl Drop for Checkpoints {
    fn drop(&mut self) {
        self.wait(); // the thread must not outlast the lock of the directory
    }
}

/// Ends the transaction of a pinned connection, and runs checkpoints that block no write. Each pass copies
/// what was written during the previous one.
///
/// SQLite fsyncs the database only after the last page of the log, and one fsync of hundreds of megabytes
/// stalls every other fsync on the disk. So another thread keeps syncing meanwhile.
pub(crate) fn run(connection: &Connection, database: &File, passes: usize) -> Result {
    connection.execute_batch("ROLLBACK")?;
    thread::scope(|scope| {
        let (running, stopped) = mpsc::channel::<()>();
        let fsyncs = thread::Builder::new().name("sqlite-fsync".into()).spawn_scoped(scope, move || {
            while stopped.recv_timeout(FSYNC_PAUSE) == Err(mpsc::RecvTimeoutError::Timeout) {
                database.sync_data()?;
            }
            database.sync_data()
        })?;
        let copied =
            (0..passes).try_for_each(|_| connection.pragma_update(None, "wal_checkpoint", "PASSIVE"));
        drop(running);
        fsyncs.join().expect("an fsync does not panic")?;
        Ok(copied?)
    })
}
