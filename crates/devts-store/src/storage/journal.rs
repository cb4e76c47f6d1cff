//! The journal (write-ahead log) of a store: its state, and the blocking write to it.

use super::record::{DurableState, Record, RecoveredState};
use crate::support::sync::lock;
use devts::data::{Checkpoint, Journal};
use devts::rt::is_full;
use std::io;
use std::sync::{Arc, Mutex};

/// A full state of at least this size is written as a checkpoint, which is streamed to the disk. As a record
/// it would be held in memory twice more: encoded, and in the journal's buffer.
const STREAMED_LEN: usize = 4 << 20;

pub(crate) type SharedJournal = Arc<Mutex<Journal>>;

/// The contents of one write to the journal.
#[derive(Debug, Default)]
pub(crate) struct Records {
    /// A full state that replaces the contents of the journal. It can be large, so it is encoded on the disk
    /// thread.
    pub(crate) state: Option<DurableState>,
    /// The encoded records that follow `state`.
    pub(crate) encoded: Vec<u8>,
}

impl Records {
    pub(crate) fn is_empty(&self) -> bool {
        self.state.is_none() && self.encoded.is_empty()
    }

    /// Returns `state`, if it is large enough to be written as a checkpoint.
    pub(crate) fn streamed_state(&self) -> Option<&DurableState> {
        self.state.as_ref().filter(|state| state.map.stored_len() >= STREAMED_LEN)
    }

    /// Encodes everything as one commit. Fails if a file of the state cannot be read.
    pub(crate) fn into_commit(self) -> io::Result<Vec<u8>> {
        let Some(state) = self.state else { return Ok(self.encoded) };
        let mut commit = postcard::to_vec(&Record::State(state))
            .map_err(|_| io::Error::other("cannot read the file of the encoded state"))?;
        commit.extend_from_slice(&self.encoded);
        Ok(commit)
    }
}

/// A checkpoint that has been started, and the state to write into it. Appends can continue meanwhile.
pub(crate) type StartedCheckpoint = (Checkpoint, DurableState);

/// Appends and fsyncs the records. A large full state among them is written as a checkpoint first.
///
/// If `next_checkpoint` is given, also starts a checkpoint of that state, which must include the records.
pub(crate) fn write(
    journal: &Mutex<Journal>,
    mut records: Records,
    next_checkpoint: Option<DurableState>,
) -> io::Result<Option<StartedCheckpoint>> {
    let mut journal = lock(journal);
    // A crash can separate a streamed state from the records after it. That is safe, because the state is
    // consistent by itself, and the replica sends no message until this function has returned.
    if let Some(streamed) = records.streamed_state() {
        match journal.checkpoint().and_then(|checkpoint| checkpoint.store_pieces(&streamed.to_blobs())) {
            Ok(()) => records.state = None,
            Err(error) if is_full(&error) => {} // as a record, it stays buffered until there is free space
            Err(error) => return Err(error),
        }
    }
    journal.push(&records.into_commit()?);
    journal.commit()?;
    let Some(state) = next_checkpoint else { return Ok(None) };
    match journal.checkpoint() {
        Ok(checkpoint) => Ok(Some((checkpoint, state))),
        Err(error) if is_full(&error) => Ok(None), // the records are durable; checkpoint later
        Err(error) => Err(error),
    }
}

/// Persists a state that was recovered from this journal, and whose state machine has got a new base since.
pub(crate) fn rewrite(journal: &mut Journal, stored: &RecoveredState) -> io::Result<()> {
    let records = Records { state: Some(stored.saved.clone()), encoded: stored.commit_records() };
    if let Some(streamed) = records.streamed_state() {
        // The checkpoint has no commit index, which must never decrease. So the records go first.
        let written = journal.checkpoint().and_then(|checkpoint| {
            journal.push(&records.encoded);
            journal.commit()?;
            checkpoint.store_pieces(&streamed.to_blobs())
        });
        if !written.as_ref().is_err_and(is_full) {
            return written;
        }
    }
    journal.push(&records.into_commit()?);
    journal.commit()
}
