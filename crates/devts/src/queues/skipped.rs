//! A run of skipped events that the driver can extend while it waits in the mailbox.
//!
//! Skipped events use no flow control credit. With one item for each run, the mailbox would grow without
//! bound while a handler hangs.

use crate::sync::lock;
use std::sync::{Arc, Mutex};

/// The sequence number of the last skipped event, or `None` once dispatch has taken it.
#[derive(Clone, Debug)]
pub(crate) struct SkippedEvents(Arc<Mutex<Option<u64>>>);

impl SkippedEvents {
    pub(crate) fn up_to(last: u64) -> SkippedEvents {
        SkippedEvents(Arc::new(Mutex::new(Some(last))))
    }

    /// Extends the run to `last`. Returns `false` if dispatch has already taken it.
    pub(crate) fn extend(&self, last: u64) -> bool {
        lock(&self.0).as_mut().map(|end| *end = last.max(*end)).is_some()
    }

    /// Ends the run, and returns the sequence number of its last event.
    pub(crate) fn take(self) -> u64 {
        lock(&self.0).take().expect("only dispatch takes a run, and only once")
    }
}
