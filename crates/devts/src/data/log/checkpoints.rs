//! Adds states to the [`Log`], and staggers the checkpoints of replicas.

use super::buffer::{Buffer, Step};
use super::{Log, MIN_LOG};
use crate::data::record::StoredState;
use crate::sync::lock;

/// Identifies a checkpoint that has been started, and is waiting for its state.
#[derive(Debug)]
pub(crate) struct PendingCut(u64);

impl Log {
    /// Appends a state together with this node's event types. With `after_cut` it completes a checkpoint,
    /// otherwise it is an ordinary record.
    pub(crate) fn store(&self, mut state: StoredState, after_cut: bool) {
        if after_cut {
            return self.complete_checkpoint(self.await_state(), state);
        }
        self.add(|buffer| {
            buffer.add_own_types(&mut state);
            buffer.records.state(&state.encode());
        });
    }

    /// Marks the checkpoint that was just started as in progress. The caller must either complete it, or
    /// report its failure to [`Log::stored`].
    pub(crate) fn await_state(&self) -> PendingCut {
        let mut buffer = lock(&self.buffer);
        buffer.storing += 1;
        PendingCut(buffer.cuts)
    }

    /// Passes the state of a checkpoint to the journal writer. It can be called on any thread.
    pub(crate) fn complete_checkpoint(&self, PendingCut(cut): PendingCut, mut state: StoredState) {
        lock(&self.buffer).add_own_types(&mut state);
        let state = state.encode(); // every emit would wait for this if the lock were held
        self.add(|buffer| {
            // The writer pairs a state with the last cut. If a stopping node has started another checkpoint,
            // this state would replace records that it does not contain.
            if cut == buffer.cuts {
                buffer.state = state.len();
                buffer.steps.push(Step::State(state));
            } else {
                buffer.storing -= 1;
            }
        });
    }

    /// Notes that the node has restored or merged a snapshot of this size. The journal does not have its
    /// events, so a stop must wait for the next checkpoint, and fail without it.
    pub(crate) fn applied_snapshot(&self, len: usize) {
        let mut buffer = lock(&self.buffer);
        buffer.skipped += 1;
        buffer.state = buffer.state.max(len);
    }

    /// Returns the size of the last checkpoint, or `None` while one is in progress.
    pub(crate) fn checkpoint_len(&self) -> Option<usize> {
        let buffer = lock(&self.buffer);
        (buffer.storing == 0).then_some(buffer.state)
    }
}

impl Buffer {
    fn add_own_types(&self, state: &mut StoredState) {
        if let Some(me) = self.me {
            state.types.insert(me, self.own_types.clone());
            state.event_set.listed.entry(me).or_default(); // only listed origins have their types stored
        }
    }

    /// Returns how many bytes early this node takes its checkpoints: up to a quarter of the threshold.
    ///
    /// Replicas record the same events, so they would otherwise all spend CPU time and disk bandwidth on a
    /// checkpoint at the same moment.
    pub(super) fn head_start(&self) -> usize {
        // Fibonacci hashing, which also spreads consecutive ids.
        let spread = self.me.map_or(0, |me| me.node.get().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56);
        MIN_LOG.max(self.state) / 4 / 256 * spread as usize
    }
}
