//! The wait behind [`Writing::everywhere`](crate::Writing::everywhere).

use super::confirm::{CONFIRM_TIMEOUT, WriteId, confirm_entries};
use devts::operations::Confirmation;
use devts::{Cluster, NodeId};

/// What the caller of one operation has to wait for.
pub(super) enum Replication {
    /// The event that the operation has emitted.
    Event(Confirmation),
    /// The current versions of the operation's keys, if it has left them unchanged or ran on a guest.
    Entries(Vec<WriteId>),
}

impl Replication {
    /// Returns the members that have not confirmed the writes in time.
    pub(super) async fn wait(self, cluster: &Cluster) -> Vec<NodeId> {
        match self {
            Replication::Event(confirmation) => match confirmation.timeout(CONFIRM_TIMEOUT).await {
                Ok(()) => Vec::new(),
                Err(unconfirmed) => unconfirmed.members().iter().map(|(member, _)| *member).collect(),
            },
            Replication::Entries(writes) => confirm_entries(cluster, &writes).await,
        }
    }
}
