//! Turns that no task waits for, for a node that takes the requests of its handles from a queue of its own.

use crate::api::cluster::Cluster;
use crate::api::context::Context;
use crate::api::handle::{NodeHandle, TurnError};
use crate::node_core::turn::{TurnMarker, marked, timed_with_advice, yield_now};
use std::time::Duration;

/// Fails as [`NodeHandle::with`] would before it queues its closure.
///
/// # Errors
///
/// Fails if the node is stopping, or if this is one of its own turns.
pub fn check_can_wait<N: Send + 'static>(node: &NodeHandle<N>) -> Result<(), TurnError> {
    node.check_can_wait()
}

/// Queues a turn at once. If the node stops first, the closure is dropped.
///
/// Unlike [`NodeHandle::with`], this has no backpressure, so the caller must bound the number of such turns.
pub fn post_turn<N: Send + 'static>(
    node: &NodeHandle<N>,
    turn: impl FnOnce(&mut N, &mut Context<N>) + Send + 'static,
) {
    node.push(Box::new(move |node, cx| Box::pin(async move { turn(node, cx) })));
}

/// Runs code that a turn of the node may be waiting for. As in a turn, a call that would wait for the node
/// fails instead.
pub fn as_turn<T>(node: &Cluster, run: impl FnOnce() -> T) -> T {
    marked(TurnMarker::new(&node.core), run)
}

/// Lets the rest of a `stopping` hook exceed `stop_timeout`, within the deadline of the stop. Returns how
/// much of the `wanted` time the hook may use.
pub fn extend_stop(node: &Cluster, wanted: Duration) -> Duration {
    node.core.extend_stop(wanted)
}

/// Sets the name under which the rest of the running turn is logged if it is slow.
pub fn name_turn(node: &Cluster, name: &'static str) {
    node.core.turn_counter.set(Some(name.into()));
}

/// Runs user code within a turn. If it is slow or hangs, the log shows `name` instead of the turn's handler,
/// which the user has not written.
pub fn as_part_of_turn<T>(node: &Cluster, name: &'static str, run: impl FnOnce() -> T) -> T {
    let core = &node.core;
    let name_of_turn = core.turn_counter.replace(name);
    let result =
        timed_with_advice(core, &mut core.runtime.now(), name, "its node can do nothing else meanwhile", run);
    core.turn_counter.set(name_of_turn);
    result
}

/// Yields until the runtime has also polled its timers and I/O.
pub async fn yield_to_runtime(node: &Cluster) {
    yield_now(&node.core, true).await;
}

/// Starts the [deferred](Context::without_fsync) fsync of the events of all completed turns, and waits for
/// it. The events are on their way to the peers meanwhile.
///
/// # Errors
///
/// Fails if the node stops first.
pub async fn fsync(node: &Cluster) -> Result<(), TurnError> {
    match &node.core.log {
        Some(log) if !log.fsync().await => Err(TurnError::Unacknowledged),
        _ => Ok(()),
    }
}
