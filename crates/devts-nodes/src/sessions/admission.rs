//! Refuses the logins and changes that the instances could not confirm in time, before they are written.

use crate::kv::event::Written;
use crate::kv::handle::KvHandle;
use devts::Cluster;
use devts::toolkit::{extension, warn_throttled};
use devts::traces::untraced;
use devts_store::__private::gate::{Applicant, Gate, Ticket};
use std::time::Duration;
use tower_sessions_core::session_store::{Error, Result};

/// How long a write waits for its confirmations.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
/// The size that is charged per write. The gate then allows 256 in flight, or down to 16 if they take long.
const BYTES: usize = 32 << 10;

const OVERLOADED: &str = "cannot save the session, so nothing has happened: the sessions are overloaded, because \
    an instance confirms fewer writes than there are. Retry later, and look for a slow disk or processor";

/// The slot of an admitted write.
///
/// A write that is cancelled may already be on its way to the other instances. Its slot therefore stays
/// occupied until they have confirmed it. Otherwise, visitors who give up would let any number of writes
/// through, and the logins on all instances would time out behind them.
pub(super) struct Slot<'a> {
    kv: &'a KvHandle,
    /// `None` once the write has completed.
    ticket: Option<Ticket>,
}

impl Slot<'_> {
    pub(super) fn has_waited(&self) -> bool {
        self.ticket.as_ref().is_some_and(Ticket::has_waited)
    }

    pub(super) fn complete(mut self) {
        self.ticket.take().into_iter().for_each(|ticket| ticket.served(self.kv.node().now()));
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket.take() else { return };
        let node = self.kv.node().clone();
        let confirm = async move {
            // The events of one node arrive in order, so an empty one confirms the earlier writes.
            let barrier = node.emit(Written::default()).everywhere();
            _ = node.with_timeout(CONFIRM_TIMEOUT, barrier).await;
            ticket.served(node.now());
        };
        untraced(|| self.kv.node().spawn(confirm));
    }
}

/// Waits until a write may start. Returns `None` if it has waited too long.
pub(super) async fn admit(kv: &KvHandle) -> Option<Slot<'_>> {
    let node = kv.node();
    let write = Applicant { bytes: BYTES, limit: usize::MAX, started: node.now(), timeout: CONFIRM_TIMEOUT };
    let ticket = extension::<Gate>(node).enter(node, write).await.ok()?;
    Some(Slot { kv, ticket: Some(ticket) })
}

/// Reports a write that was not admitted, and returns its error.
pub(super) fn refuse(node: &Cluster) -> Error {
    let text = "logins and changes that this node refused, because the sessions were overloaded";
    node.increment_counter("devts_sessions_overloaded_total", text, 1);
    warn_throttled(node, "devts::sessions", "overloaded", OVERLOADED);
    Error::Backend(OVERLOADED.into())
}

/// Runs `write` once it is admitted. It must include the reads that it depends on, because a logout may
/// arrive during the wait.
pub(super) async fn once_admitted<T>(kv: &KvHandle, write: impl Future<Output = Result<T>>) -> Result<T> {
    let slot = admit(kv).await.ok_or_else(|| refuse(kv.node()))?;
    let result = write.await;
    slot.complete();
    result
}
