//! A run of skipped events that the driver can extend while it waits in the mailbox.
//!
//! Skipped events use no flow control credit. With one item for each run, the mailbox would grow without
//! bound while a handler hangs.

use crate::sync::lock;
use std::sync::{Arc, Mutex};

/// Consecutive events of one origin that no handler needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Skip {
    /// The sequence number of the last event.
    pub(crate) last: u64,
    /// How many of the events were meant for subscribers, and were dropped because dispatch is far behind.
    pub(crate) lagged: u64,
}

impl Skip {
    pub(crate) fn up_to(last: u64) -> Skip {
        Skip { last, lagged: 0 }
    }
}

/// A [`Skip`] that the driver and the mailbox share. It is empty once dispatch has taken it.
#[derive(Clone, Debug)]
pub(crate) struct QueuedSkip(Arc<Mutex<Option<Skip>>>);

impl QueuedSkip {
    pub(crate) fn new(skip: Skip) -> QueuedSkip {
        QueuedSkip(Arc::new(Mutex::new(Some(skip))))
    }

    /// Appends the next skipped events. Returns `false` if dispatch has already taken the earlier ones.
    pub(crate) fn extend(&self, next: Skip) -> bool {
        let mut queued = lock(&self.0);
        let Some(skip) = queued.as_mut() else { return false };
        skip.last = skip.last.max(next.last);
        skip.lagged += next.lagged;
        true
    }

    pub(crate) fn take(self) -> Skip {
        lock(&self.0).take().expect("only dispatch takes a skip, and only once")
    }
}
