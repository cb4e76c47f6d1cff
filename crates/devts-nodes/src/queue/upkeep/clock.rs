//! Keeps the time of the queues running while the time of the store stands still.
//!
//! The time of the store never goes back. After the wall clocks have jumped forward and were corrected, it
//! stands still until they catch up, which can take years, and no delay or backoff would end. So the
//! instances measure such a period with their monotonic clocks, and add it to the time of each queue. An
//! instance that sees the step of another one does not write its own.

use crate::queue::machine::Queues;
use crate::queue::machine::command::{Clock, Command, Operation};
use crate::queue::machine::state::millis;
use devts_store::{StoreError, StoreHandle};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;

/// The step in which the time advances. A job that is pushed during a step can be due this much too early.
const STEP: Duration = Duration::from_secs(1);

/// Runs until the future is dropped. It writes nothing while the time of the store moves.
pub(super) async fn run(store: &StoreHandle<Queues>) {
    let mut before = BTreeMap::new();
    loop {
        store.node().sleep(STEP).await;
        let mut clocks = read(store).await.unwrap_or_default();
        let stalled = clocks.iter().filter(|(queue, clock)| before.get(*queue) == Some(*clock));
        let steps = stalled.map(|(queue, from)| {
            store.apply(Command(Operation::Advance { queue: queue.clone(), from: *from, by: millis(STEP) }))
        });
        // A step that fails only makes jobs later, and the store logs its own trouble.
        if !join_all(steps).await.is_empty() {
            clocks = read(store).await.unwrap_or_default();
        }
        before = clocks;
    }
}

/// Returns the clocks of the queues that have waiting or running jobs.
async fn read(store: &StoreHandle<Queues>) -> Result<BTreeMap<String, Clock>, StoreError> {
    let offsets = store.read_local(Queues::offsets_in_use).await?;
    if offsets.is_empty() {
        return Ok(BTreeMap::new());
    }
    let time = millis(store.time().await?);
    Ok(offsets.into_iter().map(|(queue, offset)| (queue, Clock { time, offset })).collect())
}
