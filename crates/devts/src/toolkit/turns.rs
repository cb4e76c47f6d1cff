//! Turns that no task waits for, for a node that takes the requests of its handles from a queue of its own.

use crate::api::context::Context;
use crate::api::handle::{NodeHandle, TurnError};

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
