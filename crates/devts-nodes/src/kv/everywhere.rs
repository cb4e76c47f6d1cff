//! The wait behind [`Writing::everywhere`](crate::Writing::everywhere).

use super::confirm::{CONFIRM_TIMEOUT, WriteId, confirm_entries};
use devts::errors::EmitError;
use devts::operations::Confirmation;
use devts::{Cluster, Context, Event, NodeId};
use std::sync::{Mutex, PoisonError};

/// Emits the events of a `Kv`, and passes the confirmation of one to the operation that has asked for it.
#[derive(Debug, Default)]
pub(super) struct Emitter {
    must_confirm: bool,
    /// The mutex is never locked. It only keeps `Kv` `Sync`.
    confirmation: Mutex<Option<Confirmation>>,
}

impl Emitter {
    pub(super) fn emit<N, E: Event>(&mut self, event: E, cx: &mut Context<N>) -> Result<(), EmitError<E>> {
        // Evictions can follow the event of an operation, and need no confirmation.
        if !std::mem::take(&mut self.must_confirm) {
            return cx.emit(event);
        }
        self.confirmation = Mutex::new(Some(cx.emit_everywhere(event)?));
        Ok(())
    }

    /// Requests a confirmation of the event that the next operation emits.
    pub(super) fn start_confirming(&mut self) {
        self.must_confirm = true;
    }

    /// Returns that confirmation, or `None` if the operation has emitted nothing.
    pub(super) fn finish_confirming(&mut self) -> Option<Confirmation> {
        std::mem::take(self).confirmation.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What the caller of one operation has to wait for.
pub(super) struct Replication {
    /// The current versions of the operation's keys.
    pub(super) writes: Vec<WriteId>,
    /// `None` if the entries must be confirmed by key, for example because the operation left them unchanged.
    pub(super) confirmation: Option<Confirmation>,
}

impl Replication {
    /// Returns the members that have not confirmed the writes in time.
    pub(super) async fn wait(self, cluster: &Cluster) -> Vec<NodeId> {
        let Some(confirmation) = self.confirmation else {
            return confirm_entries(cluster, &self.writes).await;
        };
        match confirmation.timeout(CONFIRM_TIMEOUT).await {
            Ok(()) => Vec::new(),
            Err(unconfirmed) => unconfirmed.members().iter().map(|(member, _)| *member).collect(),
        }
    }
}
