//! Starts work in a handler that another task then awaits.

use crate::api::cluster::Cluster;
use crate::node_core::turn::{self, TurnMarker};
use futures_util::FutureExt;

/// Polls a future once, on behalf of a handler that does not wait for it. Returns its output if it completes.
///
/// Use this to send a request in the same network write as the events that the handler has just emitted, and
/// pass the future to the task that awaits the response. Polling the request directly would tell deadlock
/// detection that the handler is blocked on it.
///
/// # Examples
///
/// ```
/// use devts::{Cluster, Event, NodeId};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize, Event)]
/// #[event("shop.flush")]
/// struct Flush;
///
/// fn flush(peer: NodeId, cx: &Cluster) {
///     let node = cx.clone();
///     let mut flushed = Box::pin(async move { _ = node.request(peer, Flush).await });
///     if devts::__private::poll_detached(cx, &mut flushed).is_none() {
///         cx.spawn(flushed);
///     }
/// }
/// ```
pub fn poll_detached<F: Future + Unpin>(cluster: &Cluster, future: &mut F) -> Option<F::Output> {
    turn::marked(TurnMarker::detached(&cluster.core), || future.now_or_never())
}
