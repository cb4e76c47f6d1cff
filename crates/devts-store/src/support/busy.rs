//! `Busy`: a flag for background work that cannot be left set by mistake.

use std::sync::{Arc, Weak};

/// Set for as long as the [`BusyToken`] of the work exists, so it also clears if a completion is dropped.
#[derive(Debug, Default)]
pub(crate) struct Busy(Weak<()>);

#[derive(Debug)]
pub(crate) struct BusyToken {
    _alive: Arc<()>,
}

impl Busy {
    pub(crate) fn is_set(&self) -> bool {
        self.0.strong_count() > 0
    }

    /// Sets the flag, which must be clear.
    pub(crate) fn set(&mut self) -> BusyToken {
        debug_assert!(!self.is_set(), "the same work is started twice");
        let alive = Arc::new(());
        self.0 = Arc::downgrade(&alive);
        BusyToken { _alive: alive }
    }
}
