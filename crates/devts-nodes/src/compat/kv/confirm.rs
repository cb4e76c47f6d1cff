//! Confirms writes with a `Kv` of the last release, which does not support `Context::emit_everywhere`. Only
//! that release needs this file and `pending`.

use crate::kv::confirm::{WriteId, has_entries, retry};
use devts::errors::{Unconfirmed, UnconfirmedReason};
use devts::{Cluster, Event, NodeId};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The time that such a member gets to confirm if a slow member has used up the time limit.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Queries whether a node has applied these writes, or later writes of the same keys. The node delays a
/// negative response for up to half a second, in case the writes are about to arrive.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("kv.has_all", reply = bool)]
pub(crate) struct ConfirmWrites {
    pub(crate) writes: Vec<WriteId>,
}

/// Queries the members that could not confirm the event of `writes` because of their release. Returns the
/// members that remain unconfirmed.
pub(crate) async fn confirm_unsupported(
    cluster: &Cluster,
    unconfirmed: &Unconfirmed,
    writes: &[WriteId],
    deadline: Duration,
) -> Vec<NodeId> {
    let deadline = deadline.max(cluster.now() + MIN_TIMEOUT);
    let remaining = unconfirmed.members().iter().copied().map(|(member, reason)| async move {
        // The second way is for a batch that does not fit into a request.
        let has_confirmed = reason == UnconfirmedReason::Unsupported
            && (retry(cluster, member, deadline, || ConfirmWrites { writes: writes.to_vec() }).await
                || has_entries(cluster, member, writes, deadline).await);
        (!has_confirmed).then_some(member)
    });
    join_all(remaining.collect::<Vec<_>>()).await.into_iter().flatten().collect()
}
