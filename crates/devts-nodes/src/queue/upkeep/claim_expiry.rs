//! Returns the jobs of dead workers to their queues.
//!
//! Every instance watches the workers of the others. It counts the linearizable reads, one per second, in
//! which a worker's last renewal is unchanged. No wall clock is involved. A period without quorum, or a pause
//! of this process, counts as one read at most, so a worker is not blamed for the time in which it could not
//! have renewed.

use super::warn;
use crate::queue::machine::Queues;
use crate::queue::machine::command::{Command, Expiry, Operation, Reply, Response};
use crate::queue::machine::state::Holder;
use crate::queue::shared::Shared;
use devts::{Cluster, NodeId};
use devts_store::__private::sync::lock;
use devts_store::{StoreError, StoreHandle};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// The number of reads without a renewal after which claims expire.
const SILENT_READS: u32 = 10;
/// The same, for a worker whose node has also left the view.
const SILENT_READS_IF_GONE: u32 = 3;
/// Ends the crash loop of a job that kills its process.
const MAX_LOSSES: u32 = 5;
const LOSS_BACKOFF_MILLIS: u64 = 10_000;

/// Keeps this node from expiring the claims of one of its own workers, until it is dropped.
///
/// The id of the node cannot do that, because the workers of its previous process had the same one.
pub(crate) struct LocalWorker {
    shared: Arc<Shared>,
    id: u64,
}

impl LocalWorker {
    pub(crate) fn register(node: &Cluster, id: u64) -> LocalWorker {
        let shared = Shared::of(node);
        lock(&shared.workers).insert(id);
        LocalWorker { shared, id }
    }
}

impl Drop for LocalWorker {
    fn drop(&mut self) {
        lock(&self.shared.workers).remove(&self.id);
    }
}

/// A worker's last renewal, and the number of later linearizable reads that have shown the same one.
struct Silence {
    holder: Holder,
    reads: u32,
}

/// By queue and worker.
type Silences = BTreeMap<(String, u64), Silence>;

/// Runs until the future is dropped.
pub(super) async fn run(store: &StoreHandle<Queues>) {
    let node = store.node();
    let mut silences = Silences::new();
    loop {
        node.sleep(INTERVAL).await;
        silences = observe(store, &silences).await.unwrap_or_default();
        let expired = silences.iter().filter(|(_, silence)| has_expired(node, silence));
        let results = expired.map(|((queue, worker), silence)| expire(store, queue, *worker, silence.holder));
        // If the store takes no writes, for example on a full disk, then no worker can renew its claims
        // either. Counting again gives the workers time to do so afterwards.
        if join_all(results).await.iter().any(Result::is_err) {
            silences.clear();
        }
    }
}

async fn observe(store: &StoreHandle<Queues>, previous: &Silences) -> Result<Silences, StoreError> {
    let shared = Shared::of(store.node());
    let compare = |mut holders: BTreeMap<(String, u64), Holder>| -> Silences {
        holders.retain(|(_, worker), _| !lock(&shared.workers).contains(worker));
        let count = |(key, holder): (_, Holder)| {
            let unchanged = previous.get(&key).filter(|silence| silence.holder.renewed == holder.renewed);
            (key, Silence { holder, reads: unchanged.map_or(0, |silence| silence.reads.saturating_add(1)) })
        };
        holders.into_iter().map(count).collect()
    };
    // A renewal in the local replica is proof enough, so healthy workers cause almost no traffic. Only a
    // silence needs the leader, because this replica may be the one that is cut off.
    let silences = compare(store.read_local(Queues::all_holders).await?);
    match silences.values().all(|silence| silence.reads == 0) {
        true => Ok(silences),
        false => Ok(compare(store.read(Queues::all_holders).await?)),
    }
}

fn has_expired(node: &Cluster, silence: &Silence) -> bool {
    let is_member = NodeId::new(silence.holder.node).is_some_and(|id| node.view().member(id).is_some());
    silence.reads >= if is_member { SILENT_READS } else { SILENT_READS_IF_GONE }
}

async fn expire(
    store: &StoreHandle<Queues>,
    queue: &str,
    worker: u64,
    holder: Holder,
) -> Result<(), StoreError> {
    let mut expiry =
        Expiry { worker, renewed: holder.renewed, max_losses: MAX_LOSSES, backoff: LOSS_BACKOFF_MILLIS };
    if holder.is_stopping {
        // The supervisor has killed the worker during its grace period, which is not the fault of its jobs.
        expiry = Expiry { max_losses: u32::MAX, backoff: 0, ..expiry };
    }
    let command = Command(Operation::Expire { queue: queue.into(), expiry });
    if let Reply(Response::Count(jobs @ 1..)) = store.apply(command).await? {
        let node = NodeId::new(holder.node).map(|node| node.to_string()).unwrap_or_default();
        let text = format!(
            "a worker on node {node} stopped renewing its claims on {jobs} jobs. Its instance has crashed or \
             is cut off, or code that belongs in `blocking_workers` occupies all its threads: see the log of \
             that instance. The jobs run again, except those that have now lost {MAX_LOSSES} workers and \
             become dead letters"
        );
        warn(store.node(), queue, "expired", text);
    }
    Ok(())
}
