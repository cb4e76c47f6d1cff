//! Returns the jobs of dead workers to the queue.
//!
//! Every worker watches the others. It counts the linearizable reads, one per second, in which a worker's
//! last renewal is unchanged. No wall clock is involved. A period without quorum, or a pause of this process,
//! counts as one read at most, so a worker is not blamed for the time in which it could not have renewed.

use super::context::Context;
use crate::queue::machine::Queues;
use crate::queue::machine::command::{Command, Expiry, Operation, Reply, Response};
use crate::queue::machine::state::Holder;
use crate::store::StoreError;
use devts::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// The number of reads without a renewal after which claims expire.
const SILENT_READS: u32 = 10;
/// The same, for a worker whose node has also left the view.
const SILENT_READS_IF_GONE: u32 = 3;
/// Ends the crash loop of a job that kills its process.
const MAX_LOSSES: u32 = 5;
const LOSS_BACKOFF_MILLIS: u64 = 10_000;

/// Watches all workers of the queue other than `me`, until the future is dropped.
pub(super) async fn run(context: &Context, me: u64) {
    // By worker: its last renewal, and the number of later reads that have shown the same one.
    let mut silences = BTreeMap::<u64, (u64, u32)>::new();
    loop {
        context.node().sleep(INTERVAL).await;
        let previous = std::mem::take(&mut silences);
        for (worker, holder) in other_holders(context, me).await.unwrap_or_default() {
            let reads = match previous.get(&worker) {
                Some((renewed, reads)) if *renewed == holder.renewed => reads + 1,
                _ => 0,
            };
            silences.insert(worker, (holder.renewed, reads));
            let is_member =
                NodeId::new(holder.node).is_some_and(|id| context.node().view().member(id).is_some());
            if reads >= if is_member { SILENT_READS } else { SILENT_READS_IF_GONE } {
                expire(context, worker, holder).await;
            }
        }
    }
}

async fn other_holders(context: &Context, me: u64) -> Result<BTreeMap<u64, Holder>, StoreError> {
    let queue = context.queue.clone();
    let read = move |queues: &Queues| {
        let mut holders = queues.holders(&queue);
        holders.remove(&me);
        holders
    };
    // The local read keeps an idle queue off the network.
    match context.store.read_local(read.clone()).await?.is_empty() {
        true => Ok(BTreeMap::new()),
        false => context.store.read(read).await,
    }
}

/// A failure needs no handling, because the next read shows the same silent worker again.
async fn expire(context: &Context, worker: u64, holder: Holder) {
    let mut expiry =
        Expiry { worker, renewed: holder.renewed, max_losses: MAX_LOSSES, backoff: LOSS_BACKOFF_MILLIS };
    if holder.is_stopping {
        // The supervisor has killed the worker during its grace period, which is not the fault of its jobs.
        expiry = Expiry { max_losses: u32::MAX, backoff: 0, ..expiry };
    }
    let command = Command(Operation::Expire { queue: context.queue.clone(), expiry });
    if let Ok(Reply(Response::Count(jobs @ 1..))) = context.store.apply(command).await {
        let node = NodeId::new(holder.node).map(|node| node.to_string()).unwrap_or_default();
        let text = format!(
            "a worker on node {node} stopped renewing its claims on {jobs} jobs. They run again, except \
             those that have now lost {MAX_LOSSES} workers and become dead letters"
        );
        context.warn("expired", text);
    }
}
