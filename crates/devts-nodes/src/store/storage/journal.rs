//! The write-ahead log of a store: its state, and the blocking write to it.

use super::record::Saved;
use devts::data::{Checkpoint, Journal};
use devts::rt::is_full;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

/// What the journal of a store does.
#[derive(Debug)]
pub(crate) enum JournalState {
    /// The node has not begun, or its disk fails.
    Closed,
    Idle(SharedJournal),
    /// Further writes wait for this one.
    Writing(SharedJournal),
    /// A write waits for room on the disk.
    Full(SharedJournal),
}

pub(crate) type SharedJournal = Arc<Mutex<Journal>>;

impl JournalState {
    /// The journal, if it is open.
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

/// A checkpoint that can be stored while the journal continues, and its state.
pub(crate) type Begun = (Checkpoint, Saved);

/// Writes the records, and begins a checkpoint if there is a state that contains them.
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
        Err(error) if is_full(&error) => Ok(None), // the records stay, and a later one replaces them
        Err(error) => Err(error),
    }
}
