//! The journal writer: a task that appends a node's buffered records to the write-ahead log.
//!
//! Only one write is in flight at a time. Records that arrive in the meantime share the next fsync (group
//! commit). Checkpoints are written by separate tasks, so they do not delay commits.

use crate::data::log::{Log, Step};
use crate::data::{Checkpoint, Journal};
use crate::sync::{on_disk, within};
use devts_rt::{Runtime, is_full};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

/// How often to check whether a full disk has free space again.
const RETRY: Duration = Duration::from_secs(1);
/// The disk space reserved for records that were accepted before the disk filled up.
const RESERVE: u64 = 4 << 20;

/// The node for which the journal writer works.
pub(crate) trait WriterHost: Send + Sync + 'static {
    fn runtime(&self) -> &Arc<dyn Runtime>;

    /// Spawns a task that is aborted when the node stops.
    fn spawn_task(&self, task: impl Future<Output = ()> + Send + 'static);

    /// Called after the state of the [`Log`] has changed, for example because records have become durable.
    fn log_changed(&self);

    /// Called when a write has failed for a reason other than a full disk. The writer exits afterwards.
    fn write_failed(&self, error: &io::Error);

    /// Called when the disk has filled up, and when it has free space again.
    fn disk_full_changed(&self, is_full: bool);

    /// Called when a checkpoint could not be written.
    fn checkpoint_failed(&self, why: &str);

    /// Requests a checkpoint now.
    fn request_checkpoint(&self);

    /// Waits for a backoff delay, and then requests a checkpoint.
    fn retry_checkpoint(&self) -> impl Future<Output = ()> + Send;
}

/// Closes the log when the journal writer exits, even by panic or abort, so that no task waits for it
/// forever.
struct CloseOnDrop(Arc<Log>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Runs the journal writer until the node stops or the disk fails.
pub(crate) async fn run(host: Arc<impl WriterHost>, log: Arc<Log>, mut journal: Journal) {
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
        let (kept, written) = on_disk(host.runtime().clone(), move || {
            let written = write(&mut journal, checkpoint, steps);
            (journal, written)
        })
        .await;
        journal = kept;
        let written = match written {
            Ok(written) => written,
            Err(error) => {
                host.write_failed(&error);
                log.close();
                host.log_changed();
                return;
            }
        };
        log.written(written.synced.then_some(emitted), written.full);
        // The driver holds back this node's events until they are durable.
        host.log_changed();
        checkpoint = written.checkpoint;
        for (started, state) in written.states {
            // A checkpoint deletes the older segments, so the records that must survive it have to be durable
            // first.
            let started = if written.synced { started } else { Err(ErrorKind::StorageFull.into()) };
            host.spawn_task(write_checkpoint(host.clone(), log.clone(), started, state));
        }
        if std::mem::replace(&mut full, written.full) != full {
            host.disk_full_changed(full);
        }
        let next = match full {
            true => within(&**host.runtime(), RETRY, Box::pin(log.next())).await,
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
    let mut written = Written { full: !had_space(journal.fill_reserve())?, checkpoint, ..Written::default() };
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
    written.synced = had_space(journal.commit())?;
    written.full |= !written.synced || journal.is_low();
    Ok(written)
}

/// Maps a disk-full error to `Ok(false)` and success to `Ok(true)`.
fn had_space(result: io::Result<()>) -> io::Result<bool> {
    match result {
        Err(error) if is_full(&error) => Ok(false),
        result => result.map(|()| true),
    }
}

/// Writes a checkpoint concurrently with further commits. On failure, the older segments are kept.
async fn write_checkpoint(host: Arc<impl WriterHost>, log: Arc<Log>, checkpoint: Started, state: Vec<u8>) {
    let stored = match checkpoint {
        Ok(checkpoint) => on_disk(host.runtime().clone(), move || checkpoint.store(&state)).await,
        Err(error) => Err(error),
    };
    if let Err(error) = &stored {
        host.checkpoint_failed(&error.to_string());
    }
    log.stored(stored.is_ok());
    host.log_changed(); // a stopping driver waits for all writes
    if stored.is_err() {
        host.retry_checkpoint().await;
    } else if log.needs_checkpoint() {
        host.request_checkpoint();
    }
}
