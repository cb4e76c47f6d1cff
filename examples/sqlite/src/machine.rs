//! SQLite as the state machine of a store.

use crate::checkpoints::Checkpoints;
use crate::contents::{self, Scans};
use crate::files::{
    Files, has_position_table, open_to_sync, store_position, store_revision, stored_revision,
};
use crate::prepared::Prepared;
use crate::request::Request;
use crate::rules::on_large_stack;
use crate::session::{Failure, Session};
use crate::{damage, import, pages};
use devts::{Error, Result};
use devts_store::{At, DiskMachine, Snapshot};
use rusqlite::{Connection, ErrorCode, Transaction, TransactionBehavior};
use serde_json::{Value, json};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// After a long snapshot, the write-ahead log shrinks to this size, and by this much after each `sync`.
/// Freeing all of it at once can block the writer for a second.
const LOG_BYTES: u64 = 32 << 20;
/// How many pages a request may add, so that an endless `INSERT` fails before it fills all disks.
const MAX_NEW_PAGES: i64 = 65_536;

/// Which requests of a batch may add [`MAX_NEW_PAGES`].
#[derive(Clone, Copy, PartialEq)]
enum PageLimit {
    /// The whole batch shares one limit, which saves two statements per request. Replicas cut their batches
    /// differently, so exceeding this limit must cause a retry and never an error reply.
    Shared,
    PerRequest,
}

pub(crate) struct Sqlite {
    /// Dropped first, so that the writer is the last connection, and removes the write-ahead log.
    checkpoints: Checkpoints,
    files: Arc<Files>,
    writer: Session,
    scans: Scans,
    damage: pages::Damage,
}

impl DiskMachine for Sqlite {
    const NAME: &'static str = "sqlite";
    const MAX_COMMAND_BYTES: usize = 8 << 20;
    type Command = Request;
    type Reply = Vec<Value>;

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        stored_revision(&self.writer.connection)?; // keeps an old binary away from newer data
        position(&self.writer.connection)
    }

    fn apply(&mut self, mut batch: Vec<(Request, At)>, position: &[u8]) -> Result<Vec<Vec<Value>>> {
        // A scan holds checkpoints back, and then runs one itself.
        if !self.scans.is_any_running()
            && let Err(error) = self.checkpoints.start_if_due(&self.writer.connection, &self.files)
        {
            log::warn!("cannot start a checkpoint, so the next sync will run it: {error}");
        }
        let mut minimum = stored_revision(&self.writer.connection)?;
        for (request, _) in &mut batch {
            minimum = minimum.max(request.use_revision.unwrap_or_default());
            request.revision = request.revision.max(minimum);
        }
        // SQLite has one error code for a full disk, which is local, and for `MAX_NEW_PAGES` or an exhausted
        // AUTOINCREMENT, which are the caller's errors. Each further attempt narrows down the cause.
        for limit in [PageLimit::Shared, PageLimit::PerRequest] {
            match on_large_stack(|| self.commit(&batch, position, limit)) {
                Err(error) if is_full(&error) => {}
                replies => return replies.map_err(name_shortage),
            }
        }
        // Without spilling, only COMMIT writes to the disk.
        self.writer.set_spilling(false)?;
        let replies = on_large_stack(|| self.commit(&batch, position, PageLimit::PerRequest));
        self.writer.set_spilling(true)?;
        if replies.as_ref().is_err_and(is_full) {
            self.checkpoints.wait();
            truncate_log(&self.writer.connection);
        }
        replies.map_err(name_shortage)
    }

    fn sync(&mut self) -> Result {
        ignore_if_full(self.checkpoints.finish()).map_err(name_shortage)?;
        self.files.remove_leftovers()?;
        // A checkpoint is not enough, because it stops at the oldest reader. SQLite holds no lock on this
        // file, so a second descriptor is harmless.
        let log = open_to_sync(&self.files.current().with_extension("db-wal"))?;
        devts::rt::File::sync(&log)?;
        let limit = log.metadata()?.len().saturating_sub(LOG_BYTES).max(LOG_BYTES);
        self.writer.connection.pragma_update(None, "journal_size_limit", i64::try_from(limit)?)?;
        // A scan holds checkpoints back, and then runs a long one itself. Here that would delay all writes.
        if self.scans.is_any_running() {
            return Ok(());
        }
        // The short wait lets queries complete, which could otherwise keep the log from ever restarting.
        let connection = &self.writer.connection;
        connection.busy_timeout(Duration::from_millis(50))?;
        let checkpoint = connection.pragma_update(None, "wal_checkpoint", "RESTART");
        connection.busy_timeout(Duration::from_secs(5))?;
        ignore_if_full(checkpoint.map_err(Error::from)).map_err(name_shortage)
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        pages::snapshot(&self.files, &self.damage)
    }

    /// Pages can differ between healthy replicas, so this reads the rows.
    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        self.checkpoints.wait(); // it could make SQLite refuse the checkpoint of the scan
        Ok(Some((contents::ENCODING, self.scans.start(&self.files)?)))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        self.checkpoints.wait(); // its open files would keep their space
        let writer = self.files.receive(snapshot, position).and_then(|()| open_writer(&self.files));
        let installed = writer.map(|writer| {
            self.writer = writer;
            self.damage = Arc::default();
        });
        self.files.remove_unused()?;
        installed.map_err(name_shortage)
    }

    fn is_import(&mut self) -> Result<bool> {
        import::has_schema(&self.writer.connection)
    }

    fn makes_room(request: &Request) -> bool {
        request.only_removes_data()
    }

    /// The file never shrinks.
    fn reusable_bytes(&mut self) -> Result<u64> {
        let pragma = |name| self.writer.connection.pragma_query_value(None, name, |row| row.get::<_, u32>(0));
        Ok(u64::from(pragma("freelist_count")?) * u64::from(pragma("page_size")?))
    }

    fn encode_reply(results: Vec<Value>) -> Vec<u8> {
        Value::from(results).to_string().into_bytes()
    }
}

impl Sqlite {
    pub(crate) fn open(directory: PathBuf) -> Result<Sqlite> {
        let files = Arc::new(Files::open(directory)?);
        let writer = open_writer(&files)?;
        Ok(Sqlite {
            checkpoints: Checkpoints::default(),
            writer,
            files,
            scans: Scans::default(),
            damage: Arc::default(),
        })
    }

    pub(crate) fn files(&self) -> Arc<Files> {
        self.files.clone()
    }

    /// Stores the effects of the batch and the position in one transaction.
    fn commit(&self, batch: &[(Request, At)], position: &[u8], limit: PageLimit) -> Result<Vec<Vec<Value>>> {
        let mut aborted = vec![None; batch.len()];
        'attempt: loop {
            // A transaction that starts by reading would fail, instead of waiting, if a query held the lock.
            let transaction =
                Transaction::new_unchecked(&self.writer.connection, TransactionBehavior::Immediate)?;
            let prepared = Prepared::new(&self.writer.connection);
            let mut replies = Vec::new();
            limit_growth(&transaction)?;
            for ((request, at), aborted) in batch.iter().zip(&mut aborted) {
                if let Some(reason) = aborted {
                    replies.push(vec![json!({ "error": format!("the request was rolled back: {reason}") })]);
                    continue;
                }
                if request.use_revision.is_some() {
                    store_revision(&transaction, request.revision)?; // `apply` has raised it to the minimum
                }
                // This write resets `last_insert_rowid()` and `changes()`, which would otherwise depend on
                // how this node has cut its batches.
                store_position(&transaction, None)?;
                if limit == PageLimit::PerRequest {
                    limit_growth(&transaction)?;
                }
                match self.writer.run(request, Some(at.clone()), &prepared) {
                    Ok(results) => replies.push(results),
                    // The rollback also undoes the earlier requests of the batch, so they run again.
                    Err(failure) => {
                        drop(transaction);
                        *aborted = Some(self.explain(failure)?);
                        continue 'attempt;
                    }
                }
            }
            store_position(&transaction, Some(position))?;
            transaction.commit()?;
            return Ok(replies);
        }
    }

    /// Returns why a request has been rolled back on every replica, or an error if only this one has failed.
    fn explain(&self, failure: Failure) -> Result<String> {
        self.writer.load_schema()?;
        match failure {
            Failure::Aborted(reason) => Ok(reason),
            Failure::Storage(error) => Err(error.into()),
            // SQL alone can make SQLite report corruption, as when an indexed `date(column)` reads the text
            // 'now'. That happens on all replicas, so it must not stop them.
            Failure::Corrupt(error) => match damage::find(&self.writer.connection)? {
                None => Ok(format!("{error}. If an index does not match its table, run REINDEX")),
                Some(damage) => Err(Error::msg(format!("the database file is damaged: {damage}"))),
            },
        }
    }
}

fn limit_growth(connection: &Connection) -> Result {
    let max_pages = i64::from(pages::count(connection)?) + MAX_NEW_PAGES;
    Ok(connection.pragma_update(None, "max_page_count", max_pages)?)
}

fn open_writer(files: &Files) -> Result<Session> {
    let path = files.current();
    let connection = Connection::open(&path)?;
    crate::files::use_full_fsync(&connection)?;
    if !has_position_table(&connection)? || position(&connection)?.is_none() {
        on_large_stack(|| import::check(&connection))
            .map_err(|error| Error::msg(format!("cannot import {}: {error}", path.display())))?;
    }
    connection.execute_batch(
        "PRAGMA journal_mode = WAL;
         PRAGMA synchronous = NORMAL;          -- the Raft log has every command until the next `sync`
         PRAGMA wal_autocheckpoint = 0;        -- it would run in a COMMIT, and delay that batch
         PRAGMA foreign_keys = OFF;            -- a deferred violation would fail the COMMIT of a whole batch
         CREATE TABLE IF NOT EXISTS _devts (position BLOB);",
    )?;
    if connection.prepare("SELECT 1 FROM sqlite_dbpage").is_err() {
        return Err(Error::msg("cannot read pages: build with LIBSQLITE3_FLAGS=SQLITE_ENABLE_DBPAGE_VTAB"));
    }
    truncate_log(&connection);
    Session::writer(connection)
}

/// Frees the space that a failed transaction has left in the write-ahead log, because the Raft log needs it.
/// If that fails, a later `sync` shrinks the file.
fn truncate_log(connection: &Connection) {
    _ = connection.pragma_update(None, "wal_checkpoint", "TRUNCATE");
}

fn position(connection: &Connection) -> Result<Option<Vec<u8>>> {
    Ok(connection.query_row("SELECT max(position) FROM _devts WHERE rowid >= 0", [], |row| row.get(0))?)
}

fn is_full(error: &Error) -> bool {
    error.downcast_ref().and_then(rusqlite::Error::sqlite_error_code) == Some(ErrorCode::DiskFull)
}

/// After a checkpoint that has found the disk full, the pages stay in the write-ahead log.
fn ignore_if_full(checkpoint: Result) -> Result {
    checkpoint.or_else(|error| if is_full(&error) { Ok(()) } else { Err(error) })
}

/// The store retries after `StorageFull`. Any other error stops this node, but `OutOfMemory` tells the store
/// that the command is not to blame.
fn name_shortage(error: Error) -> Error {
    match error.downcast_ref().and_then(rusqlite::Error::sqlite_error_code) {
        Some(ErrorCode::DiskFull) => io::Error::from(io::ErrorKind::StorageFull).into(),
        Some(ErrorCode::OutOfMemory) => io::Error::from(io::ErrorKind::OutOfMemory).into(),
        _ => error,
    }
}

#[cfg(test)]
mod tests;
