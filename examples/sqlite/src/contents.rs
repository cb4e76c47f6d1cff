//! The logical contents of the database, which the store compares between replicas.
//!
//! A difference stops a replica, so the contents have only what commands determine: the revision, the schema,
//! and the stored values of all rows. They leave out:
//!
//! - Page numbers and the position, which depend on the history of a replica.
//! - Virtual generated columns, whose expressions can fail or read the clock.
//! - Virtual tables, which an import into 0.1.2 may have. Their shadow tables depend on where batches end.
//! - Indexes and statistics, which are derived. If they change the effect of a write, the rows show it.
//!
//! The values form one stream in a fixed order, which is cut into numbered records. So the size of a record
//! does not depend on the size of a row.

use crate::files::{Files, stored_revision};
use crate::{checkpoints, sql};
use devts::{Error, Result};
use devts_store::Snapshot;
use rusqlite::Connection;
use rusqlite::types::ValueRef;
use std::sync::Arc;
use std::sync::mpsc::{self, SyncSender};
use std::time::Instant;
use std::{iter, mem, thread};

/// Must change whenever the same database yields other records. The store compares only equal encodings.
pub(crate) const ENCODING: u32 = 1;
const RECORD_BYTES: usize = 256 << 10;
/// A table can have as many columns as a result, which would leave none for the rowid.
const COLUMNS_PER_QUERY: usize = 1000;
/// How `PRAGMA table_xinfo` marks a generated column whose values are not stored.
const VIRTUAL: u8 = 2;
const SCHEMA: &str =
    "SELECT type, name, tbl_name, sql FROM sqlite_schema WHERE tbl_name != '_devts' ORDER BY type, name";
/// A virtual table has no root page, and the names of its shadow tables start with its own.
const TABLES: &str = "
    WITH tables AS (SELECT name, rootpage FROM sqlite_schema WHERE type = 'table'),
    virtuals AS MATERIALIZED (SELECT name || '_' AS prefix FROM tables WHERE rootpage = 0)
    SELECT name FROM tables WHERE rootpage != 0 AND name != '_devts' AND name NOT GLOB 'sqlite_stat*'
    AND NOT EXISTS (SELECT 1 FROM virtuals WHERE instr(name, prefix) = 1) ORDER BY name";

/// Starts the scans, and knows whether any is running.
#[derive(Default)]
pub(crate) struct Scans(Arc<()>);

impl Scans {
    /// Pins and reads the current state, and then runs a checkpoint of the log, which has grown meanwhile.
    ///
    /// A query borrows its connection, so an iterator cannot own both. A thread owns them instead, and stops
    /// reading when the snapshot is dropped.
    pub(crate) fn start(&self, files: &Files) -> Result<Snapshot> {
        let connection = files.pin_for_checkpoint()?;
        let database = files.descriptor()?;
        let (sender, receiver) = mpsc::sync_channel(2);
        let running = self.0.clone();
        thread::Builder::new().name("sqlite-scan".into()).spawn(move || {
            let mut stream = Stream { sender, record: Vec::new(), records: 0 };
            let outcome = stream.write_database(&connection);
            _ = stream.sender.send(outcome.map(|()| None));
            if let Err(error) = checkpoints::run(&connection, &database, 2) {
                log::warn!("cannot run a checkpoint after a comparison, so the next sync will: {error}");
            }
            drop(running);
        })?;
        // Without an explicit end, a panic of the thread would look like a database with fewer rows.
        let next = move || receiver.recv().unwrap_or_else(|_| Err(Error::msg("the scan has stopped early")));
        Ok(Snapshot::new(iter::from_fn(move || next().transpose()).fuse()))
    }

    pub(crate) fn is_any_running(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

struct Stream {
    /// `None` follows the last record.
    sender: SyncSender<Result<Option<Vec<u8>>>>,
    record: Vec<u8>,
    records: u64,
}

impl Stream {
    fn write_database(&mut self, connection: &Connection) -> Result {
        let start = Instant::now();
        self.write(&[stored_revision(connection)? as u8])?;
        self.write_rows(connection, SCHEMA)?;
        let mut tables = connection.prepare(TABLES)?;
        for table in tables.query_map([], |row| row.get::<_, String>(0))? {
            let table = table?;
            self.write_table(connection, &table)
                .map_err(|error| Error::msg(format!("cannot read the table `{table}`: {error}")))?;
        }
        let bytes = self.records * RECORD_BYTES as u64 + self.record.len() as u64;
        self.send_record()?;
        log::debug!("read {bytes} bytes for a comparison in {:.1} s", start.elapsed().as_secs_f64());
        Ok(())
    }

    fn write_table(&mut self, connection: &Connection, table: &str) -> Result {
        let mut names = Vec::new();
        let mut selected = Vec::new();
        connection.pragma(None, "table_xinfo", table, |column| {
            let name: String = column.get("name")?;
            if column.get::<_, u8>("hidden")? != VIRTUAL {
                selected.push(sql::quote(&name));
            }
            names.push(name.to_ascii_lowercase());
            Ok(())
        })?;
        // The order of the rows must not depend on the query plan.
        let order = match clustered_index(connection, table)? {
            Some(index) => format!("INDEXED BY {}", sql::quote(&index)),
            None => {
                // If columns hide all three names, no SQL can read the rowid.
                let mut aliases = ["rowid", "_rowid_", "oid"].map(String::from).into_iter();
                selected.extend(aliases.find(|alias| !names.contains(alias)));
                "NOT INDEXED".into()
            }
        };
        for columns in selected.chunks(COLUMNS_PER_QUERY) {
            let query = format!("SELECT {} FROM {} {order}", columns.join(","), sql::quote(table));
            self.write_rows(connection, &query)?;
        }
        Ok(())
    }

    /// Writes each value with its type and its length, and then a byte that marks the end of the query.
    fn write_rows(&mut self, connection: &Connection, query: &str) -> Result {
        let mut select = connection.prepare(query)?;
        let columns = select.column_count();
        let mut rows = select.raw_query();
        while let Some(row) = rows.next()? {
            for column in 0..columns {
                match row.get_ref(column)? {
                    ValueRef::Null => self.write(b"n"),
                    ValueRef::Integer(number) => self.write_value(b'i', &number.to_le_bytes()),
                    ValueRef::Real(number) => self.write_value(b'r', &number.to_le_bytes()),
                    ValueRef::Text(bytes) => self.write_value(b't', bytes),
                    ValueRef::Blob(bytes) => self.write_value(b'b', bytes),
                }?;
            }
        }
        self.write(b";")
    }

    fn write_value(&mut self, kind: u8, bytes: &[u8]) -> Result {
        self.write(&[kind])?;
        self.write(&u32::try_from(bytes.len())?.to_le_bytes())?;
        self.write(bytes)
    }

    fn write(&mut self, mut bytes: &[u8]) -> Result {
        while let Some((head, rest)) = bytes.split_at_checked(RECORD_BYTES - self.record.len()) {
            self.record.extend_from_slice(head);
            self.send_record()?;
            bytes = rest;
        }
        self.record.extend_from_slice(bytes);
        Ok(())
    }

    /// The store ignores the order of the records, so each has its number.
    fn send_record(&mut self) -> Result {
        let mut record = mem::replace(&mut self.record, Vec::with_capacity(RECORD_BYTES + size_of::<u64>()));
        record.extend(self.records.to_le_bytes());
        self.records += 1;
        self.sender.send(Ok(Some(record))).map_err(|_| Error::msg("the comparison was abandoned"))
    }
}

/// Returns the index that holds the rows of a table `WITHOUT ROWID`, and `None` for any other table.
///
/// `PRAGMA table_list` also has this information, but compiles every view, which can take arbitrarily long.
fn clustered_index(connection: &Connection, table: &str) -> Result<Option<String>> {
    let mut is_without_rowid = false;
    connection.pragma(None, "index_info", table, |_| {
        is_without_rowid = true;
        Ok(())
    })?;
    let mut clustered = None;
    connection.pragma(None, "index_list", table, |index| {
        if is_without_rowid && index.get::<_, String>("origin")? == "pk" {
            clustered = Some(index.get("name")?);
        }
        Ok(())
    })?;
    Ok(clustered)
}
