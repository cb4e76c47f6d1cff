//! Logs the queues whose ready jobs no worker takes.
//!
//! An idle worker leaves no trace in the store, so its absence shows only in its effect: jobs are ready, none
//! is running, and no attempt ends. A queue with a backlog, or at a concurrency limit, has running jobs.

use super::warn;
use crate::queue::machine::Queues;
use crate::queue::report::QueueStats;
use devts_store::{StoreError, StoreHandle};
use std::collections::BTreeMap;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(15);
/// A queue is logged once this many further checks have found it unchanged. Together they outlast the restart
/// of an instance. Counting checks instead of time leaves out pauses and periods without quorum.
const CHECKS: u32 = 4;

/// Runs until the future is dropped.
pub(super) async fn run(store: &StoreHandle<Queues>) {
    // By queue: its last statistics, and the number of checks since it last made progress.
    let mut suspects = BTreeMap::<String, (QueueStats, u32)>::new();
    loop {
        store.node().sleep(INTERVAL).await;
        let previous = std::mem::take(&mut suspects);
        for queue in idle_queues(store).await.unwrap_or_default() {
            let unchanged = previous.get(&queue.name).filter(|(before, _)| !has_progressed(before, &queue));
            let checks = unchanged.map_or(0, |(_, checks)| checks.saturating_add(1));
            if checks >= CHECKS {
                let text = format!(
                    "no worker has taken its {} ready jobs, of which the oldest has waited for {} s. Check \
                     that an instance runs `workers` for exactly this name, and see that instance's log",
                    queue.ready,
                    queue.age.as_secs()
                );
                warn(store.node(), &queue.name, "unattended", text);
            }
            suspects.insert(queue.name.clone(), (queue, checks));
        }
    }
}

/// A job that was postponed shows only in the age.
fn has_progressed(before: &QueueStats, after: &QueueStats) -> bool {
    after.completed != before.completed || after.failures != before.failures || after.age <= before.age
}

/// Returns the queues that have ready jobs and no running one.
async fn idle_queues(store: &StoreHandle<Queues>) -> Result<Vec<QueueStats>, StoreError> {
    let time = store.time().await?;
    let read = move |queues: &Queues| {
        let mut stats = queues.stats(time);
        stats.retain(|queue| queue.ready > 0 && queue.running == 0);
        stats
    };
    // The local read keeps healthy queues off the network. The linearizable one fails without a quorum, when
    // no worker can take a job.
    match store.read_local(read).await?.is_empty() {
        true => Ok(Vec::new()),
        false => store.read(read).await,
    }
}
