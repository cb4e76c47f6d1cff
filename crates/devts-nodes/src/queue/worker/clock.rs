//! Keeps the time of a queue running while the time of the store stands still.
//!
//! The time of the store never goes back. After the wall clocks have jumped forward and were corrected, it
//! stands still until they catch up, which can take years, and no delay or backoff would end. So workers
//! measure such a period with their monotonic clocks, and add it to the time of their queue.

use super::context::Context;
use crate::queue::machine::command::{Clock, Command, Operation};
use crate::queue::machine::state::millis;
use std::time::Duration;

/// The step in which the time advances. A job that is pushed during a step can be due this much too early.
const STEP: Duration = Duration::from_secs(1);

/// Runs until the future is dropped. It writes nothing while the time of the store moves.
pub(super) async fn run(context: &Context) {
    loop {
        let before = read(context).await;
        context.node().sleep(STEP).await;
        if let Some(from) = before
            && read(context).await == before
        {
            let advance = Operation::Advance { queue: context.queue.clone(), from, by: millis(STEP) };
            // A step that fails only makes jobs later, and the claim loop logs the trouble with the store.
            _ = context.store.apply(Command(advance)).await;
        }
    }
}

async fn read(context: &Context) -> Option<Clock> {
    let queue = context.queue.clone();
    let offset = context.store.read_local(move |queues| queues.offset_in_use(&queue)).await.ok()??;
    Some(Clock { time: millis(context.store.time().await.ok()?), offset })
}
