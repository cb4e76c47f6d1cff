//! The write-ahead log of a store: its state, and the blocking write to it.

use super::record::Saved;
use devts::data::{Checkpoint, Journal};
use devts::rt::is_full;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

/// The state of a store's journal.
#[derive(Debug)]
pub(crate) enum JournalState {
    /// The node has not started yet, or its disk has failed.
    Closed,
    Idle(SharedJournal),
    /// A write is in progress. Further records wait for it.
    Writing(SharedJournal),
    /// A write is waiting for free disk space.
    Full(SharedJournal),
}

pub(crate) type SharedJournal = Arc<Mutex<Journal>>;

impl JournalState {
    /// Returns the journal, if it is open.
    pub(crate) fn get(&self) -> Option<&SharedJournal> {
        match self {
            JournalState::Closed => None,
            JournalState::Idle(journal) | JournalState::Writing(journal) | JournalState::Full(journal) => {
                Some(journal)
            }
        }
    }

    pub(crate) fn is_writing(&self) -> bool {
        matches!(self, JournalState::Writing(_))
    }

    pub(crate) fn is_full(&self) -> bool {
        matches!(self, JournalState::Full(_))
    }
}

/// A checkpoint that has been started, and the state to write into it. Appends can continue meanwhile.
pub(crate) type Begun = (Checkpoint, Saved);

/// Appends and fsyncs the records. If `state` is given, also starts a checkpoint. The state must include the
/// records.
pub(crate) fn write(
    journal: &Mutex<Journal>,
    records: &[u8],
    state: Option<Saved>,
) -> io::Result<Option<Begun>> {
    let mut journal = journal.lock().unwrap_or_else(PoisonError::into_inner);
    journal.push(records);
    journal.commit()?;
    let Some(state) = state else { return Ok(None) };
    match journal.checkpoint() {
        Ok(checkpoint) => Ok(Some((checkpoint, state))),
        Err(error) if is_full(&error) => Ok(None), // the records are durable; checkpoint later
        Err(error) => Err(error),
    }
}
