//! Refuses the logins and changes that the instances could not confirm in time, before they are written.

use devts::Cluster;
use devts::toolkit::{extension, warn_throttled};
use devts_store::internal::gate::{Applicant, Gate, Ticket};
use std::time::Duration;
use tower_sessions_core::session_store::{Error, Result};

/// How long a write waits for its confirmations.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
/// The size that is charged per write. The gate then allows 256 in flight, or down to 16 if they take long.
const BYTES: usize = 32 << 10;

const OVERLOADED: &str = "cannot save the session, so nothing has happened: the sessions are overloaded, because \
    an instance confirms fewer writes than there are. Retry later, and look for a slow disk or processor";

/// Waits until a write may start. Returns `None` if it has waited too long.
pub(super) async fn admit(node: &Cluster) -> Option<Ticket> {
    let write = Applicant { bytes: BYTES, limit: usize::MAX, started: node.now(), timeout: CONFIRM_TIMEOUT };
    extension::<Gate>(node).enter(node, write).await.ok()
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
pub(super) async fn once_admitted<T>(node: &Cluster, write: impl Future<Output = Result<T>>) -> Result<T> {
    let ticket = admit(node).await.ok_or_else(|| refuse(node))?;
    let result = write.await;
    ticket.served(node.now());
    result
}
