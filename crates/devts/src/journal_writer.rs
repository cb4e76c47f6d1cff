//! The journal writer: a task that appends a node's buffered records to the write-ahead log.
//!
//! Only one write is in flight at a time. Records that arrive in the meantime share the next fsync (group
//! commit). Checkpoints are written by separate tasks, so they do not delay commits.

use crate::data::log::{Log, Step};
use crate::data::{Checkpoint, Journal};
use crate::node_core::{Cause, Core};
use crate::queues::mailbox::Item;
use crate::sync::{on_disk, within};
use devts_rt::is_full;
use log::Level;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How often to check whether a full disk has free space again.
const RETRY: Duration = Duration::from_secs(1);
/// The retry delay after a failed checkpoint.
const CHECKPOINT_RETRY: Duration = Duration::from_secs(60);
/// The disk space reserved for records that were accepted before the disk filled up.
const RESERVE: u64 = 4 << 20;

/// Closes the log when the journal writer exits, even by panic or abort, so that no task waits for it
/// forever.
struct CloseOnDrop(Arc<Log>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Runs the journal writer until the node stops or the disk fails.
pub(crate) async fn run(core: Arc<Core>, log: Arc<Log>, mut journal: Journal) {
    let _close = CloseOnDrop(log.clone());
    journal.set_reserve(RESERVE);
    let mut steps = Vec::new(); // the first iteration only allocates the reserve
    // The sequence number of this node's last event taken from the log. On a full disk the event stays in the
    // journal's buffer, and a later iteration commits it.
    let mut emitted = 0;
    // A checkpoint that has been started, and whose state arrives in a later iteration.
    let mut checkpoint = None;
    let mut full = false;
    loop {
        let (kept, written) = on_disk(core.runtime.clone(), move || {
            let written = write(&mut journal, checkpoint, steps);
            (journal, written)
        })
        .await;
        journal = kept;
        let written = match written {
            Ok(written) => written,
            Err(error) => {
                core.log_line(
                    Level::Error,
                    "devts",
                    format_args!("stopping: cannot write to the disk: {error}"),
                );
                core.stop(Cause::Data(error.to_string()));
                core.blame(Cause::Data(error.to_string())); // in case it was already stopping
                log.close();
                core.driver.wake();
                return;
            }
        };
        log.written(written.synced.then_some(emitted), written.full);
        // The driver holds back this node's events until they are durable.
        core.driver.wake();
        checkpoint = written.checkpoint;
        for (started, state) in written.states {
            // A checkpoint deletes the older segments, so the records that must survive it have to be durable
            // first.
            let started = if written.synced { started } else { Err(ErrorKind::StorageFull.into()) };
            core.tasks.spawn(store(core.clone(), log.clone(), started, state));
        }
        let was_full = std::mem::replace(&mut full, written.full);
        match (was_full, full) {
            (false, true) => {
                core.log_line(
                    Level::Error,
                    "devts",
                    "the disk is full: this node cannot emit events until space is freed",
                );
            }
            (true, false) => {
                core.log_line(Level::Info, "devts", "the disk has free space again");
                core.mailbox.push(Item::Store);
            }
            _ => {}
        }
        let next = match full {
            true => within(&*core.runtime, RETRY, Box::pin(log.next())).await,
            false => Some(log.next().await),
        };
        (steps, emitted) = next.unwrap_or((Vec::new(), emitted));
    }
}

/// The result of one iteration of the journal writer.
#[derive(Default)]
struct Written {
    /// Whether all records are durable.
    synced: bool,
    full: bool,
    /// A started checkpoint that is still waiting for its state.
    checkpoint: Option<Started>,
    states: Vec<(Started, Vec<u8>)>,
}

/// A started checkpoint, or the disk-full error that prevented it.
type Started = io::Result<Checkpoint>;

fn write(journal: &mut Journal, checkpoint: Option<Started>, steps: Vec<Step>) -> io::Result<Written> {
    let mut written = Written { full: !fits(journal.fill_reserve())?, checkpoint, ..Written::default() };
    for step in steps {
        match step {
            Step::Records(records) => journal.push(&records),
            Step::Cut => {
                written.checkpoint = match journal.checkpoint() {
                    Err(error) if !is_full(&error) => return Err(error),
                    started => Some(started),
                }
            }
            Step::State(state) => {
                let started = written.checkpoint.take().expect("a cut precedes the state");
                written.states.push((started, state));
            }
        }
    }
    written.synced = fits(journal.commit())?;
    written.full |= !written.synced || journal.is_low();
    Ok(written)
}

/// Maps a disk-full error to `Ok(false)` and success to `Ok(true)`.
fn fits(result: io::Result<()>) -> io::Result<bool> {
    match result {
        Err(error) if is_full(&error) => Ok(false),
        result => result.map(|()| true),
    }
}

/// Writes a checkpoint concurrently with further commits. On failure, the older segments are kept.
async fn store(core: Arc<Core>, log: Arc<Log>, checkpoint: Started, state: Vec<u8>) {
    let stored = match checkpoint {
        Ok(checkpoint) => on_disk(core.runtime.clone(), move || checkpoint.store(&state)).await,
        Err(error) => Err(error),
    };
    if let Err(error) = &stored {
        core.not_stored(&error.to_string());
    }
    log.stored(stored.is_ok());
    core.driver.wake(); // a stopping driver waits for all writes
    if stored.is_err() {
        core.store_later().await;
    } else if log.needs_state() {
        core.mailbox.push(Item::Store);
    }
}

impl Core {
    /// Logs that the state could not be persisted.
    ///
    /// During shutdown there will be no retry, so the error is also returned from the node's `stop`, unless
    /// replaying the log reproduces all changes.
    pub(crate) fn not_stored(&self, why: &str) {
        let text = format!("cannot store the state: {why}");
        let has_events = self.log.as_ref().is_some_and(|log| log.has_handled_events());
        if self.is_stopping() && !(self.event_sourced.load(Relaxed) && has_events) {
            self.blame(Cause::Data(text.clone()));
        }
        self.log_problem(Level::Warn, "devts", "store", text);
    }

    /// Requests another checkpoint after [`CHECKPOINT_RETRY`].
    pub(crate) async fn store_later(&self) {
        self.runtime.sleep(CHECKPOINT_RETRY).await;
        if let Some(log) = &self.log {
            log.set_incomplete();
            self.mailbox.push(Item::Store);
        }
    }
}
