//! The journal writer: a task that appends a node's buffered records to the journal.
//!
//! Only one write is in flight at a time. Records that arrive in the meantime share the next fsync (group
//! commit). Checkpoints are written by separate tasks, so they do not delay commits.
//!
//! Records whose fsync is deferred are written to the tail of the journal first, and committed later.

use crate::data::log::{Batch, Log, Step, Urgency};
use crate::data::{Checkpoint, Journal};
use crate::sync::{on_disk, within, yield_once};
use devts_rt::{Runtime, is_full};
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// How often to check whether a full disk has free space again.
const RETRY: Duration = Duration::from_secs(1);
/// The disk space reserved for records that were accepted before the disk filled up.
const RESERVE: u64 = 4 << 20;
/// A deferred fsync starts after this time, or once more than this many bytes are waiting for it.
const FSYNC_DELAY: Duration = Duration::from_millis(500);
const MAX_DEFERRED: usize = 512 << 10;
/// How long records that no task waits for are collected before they are written. Each write wakes two
/// threads.
const LINGER: Duration = Duration::from_millis(5);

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
    // The first iteration allocates the reserve, and commits what the previous process has left in the tail.
    let mut batch = Batch { steps: Vec::new(), emitted: 0, needs_fsync: true };
    // A checkpoint that has been started, and whose state arrives in a later iteration.
    let mut checkpoint = None;
    let mut full = false;
    // The time at which the records that are still in the journal's buffer must be committed.
    let mut commit_at = None;
    loop {
        let emitted = batch.emitted;
        log.write_started();
        let (kept, written) = on_disk(host.runtime().clone(), move || {
            let written = write(&mut journal, checkpoint, batch);
            (journal, written)
        })
        .await;
        log.write_ended();
        journal = kept;
        let written = match written {
            Ok(written) => written,
            Err(error) => {
                host.write_failed(&error);
                log.close();
                host.log_changed();
                // The journal keeps its lock until the node has left and aborts this task. A successor that
                // got the lock earlier would find its id in use, and mark this directory as a copy.
                return std::future::pending().await;
            }
        };
        match written.progress {
            Progress::InTail => log.written_without_fsync(emitted),
            Progress::Committed => log.written(Some(emitted), written.full),
            Progress::NoSpace => log.written(None, written.full),
        }
        // The driver holds back this node's events until they are durable.
        host.log_changed();
        checkpoint = written.checkpoint;
        for (started, state) in written.states {
            // A checkpoint deletes the older segments, so the records that must survive it have to be durable
            // first.
            let is_committed = written.progress == Progress::Committed;
            let started = if is_committed { started } else { Err(ErrorKind::StorageFull.into()) };
            host.spawn_task(write_checkpoint(host.clone(), log.clone(), started, state));
        }
        if std::mem::replace(&mut full, written.full) != full {
            host.disk_full_changed(full);
        }
        let runtime = &**host.runtime();
        commit_at = match written.progress {
            Progress::InTail => commit_at.or_else(|| Some(runtime.now() + FSYNC_DELAY)),
            Progress::Committed | Progress::NoSpace => None,
        };
        let wait_until = commit_at.or_else(|| full.then(|| runtime.now() + RETRY));
        batch = next_batch(runtime, &log, wait_until).await;
        batch.needs_fsync |= full;
    }
}

/// Waits for work. From `deadline` on, it returns a batch that needs an fsync, even an empty one.
async fn next_batch(runtime: &dyn Runtime, log: &Log, deadline: Option<Duration>) -> Batch {
    let work = pin!(async {
        if log.wait_for_work(Urgency::Background).await == Urgency::Background {
            within(runtime, LINGER, pin!(log.wait_for_work(Urgency::Write))).await;
        }
        // Tasks that are ready to run go first, so that their events share this write and its frames.
        yield_once().await;
        log.next().await
    });
    let Some(deadline) = deadline else { return work.await };
    let batch = within(runtime, deadline.saturating_sub(runtime.now()), work).await;
    match batch {
        Some(batch) if runtime.now() < deadline => batch,
        batch => Batch { needs_fsync: true, ..batch.unwrap_or_else(|| log.take()) },
    }
}

/// The result of one iteration of the journal writer.
struct Written {
    progress: Progress,
    full: bool,
    /// A started checkpoint that is still waiting for its state.
    checkpoint: Option<Started>,
    states: Vec<(Started, Vec<u8>)>,
}

/// How far the records have got.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The disk is full. They stay in the journal's buffer, and a later iteration commits them.
    NoSpace,
    /// They are written, and their fsync is deferred.
    InTail,
    Committed,
}

/// A started checkpoint, or the disk-full error that prevented it.
type Started = io::Result<Checkpoint>;

fn write(journal: &mut Journal, mut checkpoint: Option<Started>, batch: Batch) -> io::Result<Written> {
    let has_reserve = had_space(journal.fill_reserve())?;
    let mut states = Vec::new();
    for step in batch.steps {
        match step {
            Step::Records(records) => journal.push(&records),
            Step::Cut => {
                checkpoint = match journal.checkpoint() {
                    Err(error) if !is_full(&error) => return Err(error),
                    started => Some(started),
                }
            }
            Step::State(state) => states.push((checkpoint.take().expect("a cut precedes the state"), state)),
        }
    }
    let may_defer = !batch.needs_fsync && (1..=MAX_DEFERRED).contains(&journal.uncommitted());
    // If the tail cannot be written, the commit either does its job or reports the cause.
    let progress = if may_defer && journal.write_tail().is_ok() {
        Progress::InTail
    } else if had_space(journal.commit())? {
        Progress::Committed
    } else {
        Progress::NoSpace
    };
    let full = !has_reserve || progress == Progress::NoSpace || journal.is_low();
    Ok(Written { progress, full, checkpoint, states })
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
        Ok(checkpoint) => {
            log.timing_checkpoint(on_disk(host.runtime().clone(), move || checkpoint.store(&state))).await
        }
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
