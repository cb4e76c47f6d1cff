//! [`RateLimits`], the state that a hub has for rate limits.

use super::buckets::Buckets;
use super::hand_over::Sweep;
use super::roster::Roster;
use super::waiting::Waiting;
use devts::{Context, Node};
use std::sync::MutexGuard;

/// The node that contains the [`RateLimits`].
pub(crate) trait Host: Node {
    /// Locks the state, which the node shares with the callers that take the [`shortcut`](super::shortcut).
    fn rate_limits(&self) -> MutexGuard<'_, RateLimits>;
}

#[derive(Debug, Default)]
pub(crate) struct RateLimits {
    pub(super) buckets: Buckets,
    pub(super) roster: Roster,
    pub(super) sweep: Sweep,
    pub(super) waiting: Waiting,
}

impl RateLimits {
    pub(crate) fn set_capacity(&mut self, keys: usize) {
        self.buckets.capacity = keys;
    }

    pub(crate) fn tick(&mut self, cx: &Context<impl Host>) {
        self.waiting.drop_abandoned();
        self.advance(cx);
        self.buckets.tick(cx);
        let text = "checks that this node decided without waiting for the end of a hand-over";
        cx.set_gauge("devts_hub_rate_limit_unconfirmed", text, self.waiting.unconfirmed);
    }
}

/// Passes the output of `future` to a later turn, and then continues the hand-over.
pub(super) fn then<N: Host, T: Send + 'static>(
    cx: &Context<N>,
    future: impl Future<Output = T> + Send + 'static,
    turn: impl FnOnce(&mut RateLimits, &Context<N>, T) + Send + 'static,
) {
    cx.then(future, |host, cx, output| {
        let mut limits = host.rate_limits();
        limits.roster.refresh(cx);
        turn(&mut limits, cx, output);
        limits.advance(cx);
    });
}
