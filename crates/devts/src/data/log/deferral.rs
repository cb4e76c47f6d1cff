//! Tracks which records may wait for their fsync, as
//! [`Context::without_fsync`](crate::Context::without_fsync) allows.

use super::Log;
use crate::sync::lock;
use std::cell::Cell;

thread_local! {
    /// The address of the `Log` for which this thread is inside `without_fsync`, or 0. Other threads emit at
    /// the same time, and their events must not be affected.
    static DEFERRING: Cell<usize> = const { Cell::new(0) };
}

/// Counts the turns that have allowed a late fsync, each of them once.
#[derive(Debug, Default)]
pub(super) struct DeferringTurns {
    pub(super) count: u32,
    latest: Option<u64>,
}

impl Log {
    /// Runs `work`, and defers the fsync of the events that it emits and of the event that `turn` handles.
    pub(crate) fn without_fsync<T>(&self, turn: u64, work: impl FnOnce() -> T) -> T {
        let mut buffer = lock(&self.buffer);
        let turns = &mut buffer.deferring_turns;
        turns.count += u32::from(turns.latest.replace(turn) != Some(turn));
        drop(buffer);
        let _restore = RestoreOnDrop(DEFERRING.replace(self.address()));
        work()
    }

    pub(super) fn is_deferring(&self) -> bool {
        DEFERRING.get() == self.address()
    }

    fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }
}

/// Ends the deferral even if the work panics.
struct RestoreOnDrop(usize);

impl Drop for RestoreOnDrop {
    fn drop(&mut self) {
        DEFERRING.set(self.0);
    }
}
