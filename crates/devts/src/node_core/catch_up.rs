//! Whether a node is known to be missing events that were emitted while it was cut off.
//!
//! The driver starts a *round* when members return, and queues a marker behind the last missed event. The
//! round is complete when dispatch reaches that marker. See `driver::reunion`.

use crate::sync::lock;
use std::sync::Mutex;

#[derive(Debug, Default)]
pub(crate) struct CatchUp(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    started: u64,
    completed: u64,
    /// Whether the node is not ready until the latest round is complete.
    is_unready: bool,
}

impl CatchUp {
    /// Starts a round, and returns its number.
    pub(crate) fn start(&self) -> u64 {
        let mut state = lock(&self.0);
        state.started += 1;
        state.started
    }

    pub(crate) fn set_unready(&self, is_unready: bool) {
        lock(&self.0).is_unready = is_unready;
    }

    pub(crate) fn complete(&self, round: u64) {
        let mut state = lock(&self.0);
        state.completed = round;
        state.is_unready &= round < state.started;
    }

    pub(crate) fn is_behind(&self) -> bool {
        let state = lock(&self.0);
        state.completed < state.started
    }

    pub(crate) fn is_unready(&self) -> bool {
        lock(&self.0).is_unready
    }
}
