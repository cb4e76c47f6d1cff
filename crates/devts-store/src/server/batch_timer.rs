//! `BatchTimer`: the one timer for all [batches](crate::batching) that wait for a deadline.

use super::Server;
use super::context::Cx;
use super::persistence::polled::Polled;
use crate::batching::Due;
use std::time::Duration;

/// Only the earliest deadline is kept. The turn at that time asks every queue again.
#[derive(Debug, Default)]
pub(super) struct BatchTimer(Option<(Duration, Polled<()>)>);

impl BatchTimer {
    pub(super) fn set(&mut self, deadline: Duration, cx: &Cx) {
        if self.0.as_ref().is_none_or(|(earlier, _)| deadline < *earlier) {
            self.0 = Some((
                deadline,
                Polled::start(cx, cx.sleep(deadline.saturating_sub(cx.now())), on_batch_timer),
            ));
        }
    }

    /// Returns whether a batch is due now, and otherwise sets the timer to its deadline.
    pub(super) fn is_due(&mut self, due: Due, cx: &Cx) -> bool {
        due.deadline().inspect(|deadline| self.set(*deadline, cx));
        due == Due::Now
    }
}

/// The turn at the deadline, or before it if enough calls have arrived.
pub(super) fn on_batch_timer(server: &mut Server, cx: &mut Cx) {
    server.common.batch_timer = BatchTimer::default();
    server.advance(cx);
}
