//! The pages of the database, as a snapshot for another replica or a backup.
//!
//! Pages carry damage along, so a thread checks the file while they are read, and the snapshot fails at its
//! end if that finds any. A leader whose snapshots fail hands over, and a healthy replica takes its place.

use crate::damage;
use crate::files::Files;
use crate::rules::on_large_stack;
use devts::{Error, Result};
use devts_store::Snapshot;
use rusqlite::{Connection, ErrorCode, InterruptHandle};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// A page has 4 KiB.
const PAGES_PER_RECORD: usize = 64;
/// While the check outlasts the pages, an empty record at this interval keeps the transfer from stalling.
const HEARTBEAT: Duration = Duration::from_secs(5);

/// Streams the pages as a read transaction sees them, which needs no copy and blocks no write.
pub(crate) fn snapshot(files: &Files) -> Result<Snapshot> {
    let reader = files.pin()?;
    let pages = count(&reader)?;
    let records = (1..=pages).step_by(PAGES_PER_RECORD).map(move |first| {
        let mut select = reader.prepare_cached("SELECT data FROM sqlite_dbpage WHERE pgno = ?")?;
        let mut record = Vec::new();
        for page in (first..=pages).take(PAGES_PER_RECORD) {
            record.append(&mut select.query_row([page], |row| row.get(0))?);
        }
        Ok(record)
    });
    let check = Check::start(files.pin()?)?;
    Ok(Snapshot::new(records.chain(check)).estimated_size(u64::from(pages) * 4096))
}

pub(crate) fn count(connection: &Connection) -> rusqlite::Result<u32> {
    connection.pragma_query_value(None, "page_count", |row| row.get(0))
}

/// Yields empty records until the check is over, and then its error if it has one.
struct Check {
    /// `None` once the outcome has been received.
    outcome: Option<Receiver<rusqlite::Result<Option<String>>>>,
    interrupt: InterruptHandle,
}

impl Check {
    fn start(connection: Connection) -> Result<Check> {
        let (sender, outcome) = mpsc::sync_channel(1);
        let interrupt = connection.get_interrupt_handle();
        thread::Builder::new().name("sqlite-check".into()).spawn(move || {
            let found = on_large_stack(|| damage::find_in_pages(&connection));
            drop(connection); // a complete snapshot holds no checkpoint back
            _ = sender.send(found);
        })?;
        Ok(Check { outcome: Some(outcome), interrupt })
    }
}

impl Iterator for Check {
    type Item = Result<Vec<u8>>;

    fn next(&mut self) -> Option<Result<Vec<u8>>> {
        let problem = match self.outcome.as_ref()?.recv_timeout(HEARTBEAT) {
            Err(RecvTimeoutError::Timeout) => return Some(Ok(Vec::new())),
            Err(RecvTimeoutError::Disconnected) => Some("its check has panicked".into()),
            Ok(Ok(damage)) => damage,
            Ok(Err(error)) if error.sqlite_error_code() == Some(ErrorCode::DatabaseCorrupt) => {
                Some(error.to_string())
            }
            // What SQL can cause on all replicas must not keep every one of them from sending a snapshot.
            Ok(Err(error)) => {
                log::warn!("sending a snapshot that could not be checked for damage: {error}");
                None
            }
        };
        self.outcome = None;
        problem.map(|problem| Err(Error::msg(format!("the database file is damaged: {problem}"))))
    }
}

impl Drop for Check {
    fn drop(&mut self) {
        self.interrupt.interrupt();
    }
}
