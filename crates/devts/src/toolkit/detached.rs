//! Starts work in a handler that another task then awaits.

use crate::api::cluster::Cluster;
use crate::node_core::turn::{self, TurnMarker};
use futures_util::FutureExt;

/// Polls a future once, on behalf of a handler that does not wait for it. Returns its output if it completes.
///
/// Use this to send a request in the same network write as the events that the handler has just emitted, and
/// pass the future to the task that awaits the response. Polling the request directly would tell deadlock
/// detection that the handler is blocked on it.
pub(crate) fn poll_detached<F: Future + Unpin>(cluster: &Cluster, future: &mut F) -> Option<F::Output> {
    turn::marked(TurnMarker::detached(&cluster.core), || future.now_or_never())
}
