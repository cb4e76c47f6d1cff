//! Stops the nodes of a process in order.

use crate::api::cluster::Cluster;
use crate::api::handle::{NodeHandle, StopError};
use crate::node_core::grace::Phase;
use crate::node_core::stop_deadline;
use crate::sync::erased::ErasedFuture;
use futures_util::future::{Either, select};
use std::pin::pin;

/// Waits for the stop guards of all nodes, then stops the nodes in the given order.
#[inline(never)]
pub(super) fn stop_all<'a>(nodes: &'a [&Cluster]) -> ErasedFuture<'a, Result<(), StopError>> {
    ErasedFuture::new(async move {
        let enter = |phase| nodes.iter().for_each(|node| node.core.enter_phase(phase));
        enter(Phase::Requested);
        for node in nodes {
            node.core.wait_for_own_guards().await;
        }
        enter(Phase::Standby);
        for node in nodes {
            node.core.wait_for_stop_guards().await;
        }
        enter(Phase::Over);
        leave_in_order(nodes).await
    })
}

/// Makes the nodes leave one after another, each within its share of the time until the deadline. Then waits
/// until all have stopped.
///
/// A node that has left needs no other node, so the next one does not wait while it closes its streams. On a
/// busy host, or with a peer that does not respond, closing takes longer than leaving.
async fn leave_in_order(nodes: &[&Cluster]) -> Result<(), StopError> {
    let mut remaining = nodes.iter().map(|node| node.core.until_stop_deadline()).max().unwrap_or_default();
    let stop = async |node: &Cluster| NodeHandle::<()>::new(node.core.clone()).stop().await;
    let mut is_in_turn = false;
    for (node, later) in nodes.iter().zip((0..nodes.len()).rev()) {
        let share = stop_deadline::share(remaining, later);
        node.core.set_time_to_leave(share);
        let started = node.core.runtime.now();
        let stopped = pin!(stop(node));
        let left = pin!(node.core.wait_until_left());
        is_in_turn |= matches!(select(stopped, left).await, Either::Left((Err(StopError::InTurn), _)));
        // The extra time for a large state or a raised timeout is not taken from the later nodes.
        if !stop_deadline::is_raised(node.core.config.stop_timeout) {
            let took = node.core.runtime.now().saturating_sub(started);
            remaining -= share.min(took.saturating_sub(node.core.extra_time_to_leave()));
        }
    }
    if is_in_turn {
        return Err(StopError::InTurn); // the node is waiting for this turn to end
    }
    let mut result = Ok(());
    for node in nodes {
        result = result.and(stop(node).await);
    }
    result
}
