//! The pages of the database, as a snapshot for another replica or a backup.
//!
//! Pages carry damage along, so a thread checks the file while they are read, and the snapshot fails if that
//! finds any. A leader whose snapshots keep failing hands over, and a healthy replica takes its place.

use crate::damage;
use crate::files::Files;
use devts::{Error, Result};
use devts_store::Snapshot;
use rusqlite::{Connection, InterruptHandle};
use std::iter;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

/// A page has 4 KiB.
const PAGES_PER_RECORD: usize = 64;
/// While the check outlasts the pages, an empty record at this interval keeps the transfer from stalling.
const HEARTBEAT: Duration = Duration::from_secs(5);

/// The damage that a check has found in the current file. Later snapshots then fail at once.
pub(crate) type Damage = Arc<OnceLock<String>>;

/// Streams the pages as a read transaction sees them, which needs no copy and blocks no write.
pub(crate) fn snapshot(files: &Files, damage: &Damage) -> Result<Snapshot> {
    refuse_if_damaged(damage)?;
    let reader = files.pin()?;
    let pages = count(&reader)?;
    let mut records = (1..=pages).step_by(PAGES_PER_RECORD).map(move |first| {
        let mut select = reader.prepare_cached("SELECT data FROM sqlite_dbpage WHERE pgno = ?")?;
        let mut record = Vec::new();
        for page in (first..=pages).take(PAGES_PER_RECORD) {
            record.append(&mut select.query_row([page], |row| row.get(0))?);
        }
        Ok(record)
    });
    let check = Check::start(files.pin()?, damage.clone())?;
    let damage = damage.clone();
    let next = move || {
        let record = records.next().or_else(|| check.outlasts(HEARTBEAT).then(|| Ok(Vec::new())));
        refuse_if_damaged(&damage).err().map(Err).or(record)
    };
    Ok(Snapshot::new(iter::from_fn(next)).estimated_size(u64::from(pages) * 4096))
}

fn refuse_if_damaged(damage: &Damage) -> Result {
    damage.get().map_or(Ok(()), |damage| Err(Error::msg(format!("the database file is damaged: {damage}"))))
}

pub(crate) fn count(connection: &Connection) -> rusqlite::Result<u32> {
    connection.pragma_query_value(None, "page_count", |row| row.get(0))
}

/// A thread that searches for damage. It is interrupted when this is dropped.
struct Check {
    /// Disconnects when the thread ends.
    running: Receiver<()>,
    interrupt: InterruptHandle,
}

impl Check {
    fn start(connection: Connection, damage: Damage) -> Result<Check> {
        let (sender, running) = mpsc::channel();
        let interrupt = connection.get_interrupt_handle();
        thread::Builder::new().name("sqlite-check".into()).spawn(move || {
            if let Some(found) = damage::find_in_pages(&connection) {
                _ = damage.set(found);
            }
            drop((connection, sender)); // in this order, so that a complete snapshot holds no checkpoint back
        })?;
        Ok(Check { running, interrupt })
    }

    fn outlasts(&self, timeout: Duration) -> bool {
        self.running.recv_timeout(timeout) == Err(RecvTimeoutError::Timeout)
    }
}

impl Drop for Check {
    fn drop(&mut self) {
        self.interrupt.interrupt();
    }
}
