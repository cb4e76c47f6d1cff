//! The keeper: the task that writes a node's log into its journal. It waits for each write.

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

/// How often the keeper looks whether a full disk has room again.
const RETRY: Duration = Duration::from_secs(1);
/// How long after a failure the node tries to store its state again.
const STORE_AGAIN: Duration = Duration::from_secs(60);
/// The room that is kept for what was accepted before the disk was full.
const RESERVE: u64 = 4 << 20;

/// Closes the log however the keeper ends, so that nobody waits for it.
struct End(Arc<Log>);

impl Drop for End {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Writes until the node ends.
pub(crate) async fn run(core: Arc<Core>, log: Arc<Log>, mut journal: Journal) {
    let _end = End(log.clone());
    journal.set_reserve(RESERVE);
    let mut steps = Vec::new(); // the first round makes the reserve
    // The last own event that was taken from the log. While the disk is full, it waits in the journal, and a later round writes it.
    let mut emitted = 0;
    // A checkpoint whose state comes in a later round.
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
                core.blame(Cause::Data(error.to_string())); // it may be stopping already
                log.close();
                core.driver.wake();
                return;
            }
        };
        log.written(written.synced.then_some(emitted), written.full);
        core.driver.wake();
        checkpoint = written.checkpoint;
        for (of, state) in written.states {
            // The state replaces earlier records, so those after it must be on the disk first.
            let of = if written.synced { of } else { Err(ErrorKind::StorageFull.into()) };
            core.tasks.spawn(store(core.clone(), log.clone(), of, state));
        }
        let was_full = std::mem::replace(&mut full, written.full);
        match (was_full, full) {
            (false, true) => {
                core.log_line(
                    Level::Error,
                    "devts",
                    "the disk is full: this node emits nothing until there is room",
                );
            }
            (true, false) => {
                core.log_line(Level::Info, "devts", "the disk has room again");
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

/// What one round of the keeper has written.
#[derive(Default)]
struct Written {
    /// All records are on the disk.
    synced: bool,
    full: bool,
    /// The checkpoint of the next state.
    checkpoint: Option<Begun>,
    states: Vec<(Begun, Vec<u8>)>,
}

/// A checkpoint, or why there was no room for it.
type Begun = io::Result<Checkpoint>;

fn write(journal: &mut Journal, checkpoint: Option<Begun>, steps: Vec<Step>) -> io::Result<Written> {
    let mut written = Written { full: !fits(journal.fill_reserve())?, checkpoint, ..Written::default() };
    for step in steps {
        match step {
            Step::Records(records) => journal.push(&records),
            Step::Cut => {
                written.checkpoint = match journal.checkpoint() {
                    Err(error) if !is_full(&error) => return Err(error),
                    begun => Some(begun),
                }
            }
            Step::State(state) => {
                let begun = written.checkpoint.take().expect("a cut precedes the state");
                written.states.push((begun, state));
            }
        }
    }
    written.synced = fits(journal.commit())?;
    written.full |= !written.synced || journal.is_low();
    Ok(written)
}

/// Whether the disk had room for a write.
fn fits(result: io::Result<()>) -> io::Result<bool> {
    match result {
        Err(error) if is_full(&error) => Ok(false),
        result => result.map(|()| true),
    }
}

/// Stores a state while the journal continues. If that fails, the records before it stay.
async fn store(core: Arc<Core>, log: Arc<Log>, checkpoint: Begun, state: Vec<u8>) {
    let stored = match checkpoint {
        Ok(checkpoint) => on_disk(core.runtime.clone(), move || checkpoint.store(&state)).await,
        Err(error) => Err(error),
    };
    if let Err(error) = &stored {
        core.not_stored(&error.to_string());
    }
    log.stored(stored.is_ok());
    core.driver.wake(); // it may wait for the end of all writes
    if stored.is_err() {
        core.store_later().await;
    } else if log.needs_state() {
        core.mailbox.push(Item::Store);
    }
}

impl Core {
    /// Logs why a state is not on the disk. A stop also returns it, unless the log has all changes: no later state has them.
    pub(crate) fn not_stored(&self, why: &str) {
        let text = format!("cannot store the state: {why}");
        let has_events = self.log.as_ref().is_some_and(|log| log.has_handled_events());
        if self.is_stopping() && !(self.event_sourced.load(Relaxed) && has_events) {
            self.blame(Cause::Data(text.clone()));
        }
        self.log_problem(Level::Warn, "devts", "store", text);
    }

    /// After a state could not replace the log, another one is to do so in a minute.
    pub(crate) async fn store_later(&self) {
        self.runtime.sleep(STORE_AGAIN).await;
        if let Some(log) = &self.log {
            log.set_incomplete();
            self.mailbox.push(Item::Store);
        }
    }
}
