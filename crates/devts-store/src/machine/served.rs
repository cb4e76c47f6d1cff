//! Makes a backup hold the state that its node serves.
//!
//! A node stores an earlier state and the commands after it. Replaying those commands would restore another
//! state if `apply` has been edited since, is not deterministic, or reads a field that is not serialized.

use super::base::EncodedState;
use super::compactor::{Compacted, Compactor, Source, Task, not_reproduced};
use super::field_set::FieldSet;
use super::state_thread::StateThread;
use crate::error::{StoreError, invalid};
use crate::storage::encoded::EncodedMachine;
use crate::support::logging::warn_throttled;
use devts::Cluster;
use devts::toolkit::unblock_disk;

/// The means to get a node's running state at the time of a backup.
pub(crate) struct ServedState {
    pub(super) compactor: Compactor,
    pub(super) thread: StateThread,
    /// `None` if the state is too large for a turn to encode. This binary then replays the commands instead.
    pub(super) state: Option<Result<EncodedState, String>>,
    /// Whether the node has seen two different states after the same command.
    pub(super) has_diverged: bool,
}

impl ServedState {
    /// Replaces the content of `encoded` with this state. Both must have been taken in the same turn.
    pub(crate) async fn correct(
        self,
        encoded: &mut EncodedMachine,
        node: &Cluster,
    ) -> Result<(), StoreError> {
        let ServedState { compactor, thread, state, has_diverged } = self;
        let machine_type = compactor.machine_type;
        let index = encoded.last();
        let source = match state {
            Some(state) if has_diverged => {
                let base = unblock_disk(node, move || {
                    state?.into_checked_base(machine_type, &compactor.scratch, index, FieldSet::default())
                });
                let base = base.await.map_err(|why| {
                    let text = format!("cannot back up the state of `{}`: {why}", machine_type.name);
                    warn_throttled(node, "backup", text);
                    invalid::UNSTORABLE_STATE
                })?;
                encoded.replace_base(base);
                return Ok(());
            }
            Some(state) => state.map(Source::ServedAndReplay),
            None if encoded.base().index == index => return Ok(()),
            None => Ok(Source::Replay),
        };
        let stored = encoded.clone();
        let compact =
            move |stored| compactor.compact(&stored, Task { index, source: source?, takes_sample: false });
        let compared = unblock_disk(node, move || thread.run(stored, compact)).await;
        // If the state cannot be stored, the earlier state and its commands are the only possible backup. The
        // next compaction reports the reason.
        if let Ok(Compacted { base, is_reproduced, .. }) = compared {
            if !is_reproduced {
                warn_throttled(node, "not reproduced", not_reproduced(machine_type, index));
            }
            encoded.replace_base(base);
        }
        Ok(())
    }
}
