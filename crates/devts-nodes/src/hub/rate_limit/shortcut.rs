//! The path of an operation while no hand-over is in progress, which is nearly always.
//!
//! The caller reads the owner from its hub's roster. If that is its own hub, it changes the bucket itself,
//! without a turn. Otherwise it sends a [`Batch`](super::events::Batch), which concurrent callers share.
//! Whatever this path cannot decide at once has had no effect, and takes the general one in
//! [`route`](super::route).

use super::batches::Batches;
use super::events::{BucketId, Check, Operation, Verdict};
use super::route::{Bypassed, Route, is_overload, is_transient};
use super::state::RateLimits;
use devts::errors::RequestError;
use devts::membership::GUEST;
use devts::{Cluster, NodeId};
use devts_store::__private::sync::lock;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, Weak};
use std::task::Poll;
use std::time::Duration;

/// A caller yields after this many local decisions, so that a loop of checks does not starve other tasks.
const YIELD_EVERY: u32 = 64;

/// Shared by a hub and the tasks that check limits through it.
#[derive(Default)]
pub(crate) struct Shortcut {
    /// Callers take this lock first, so the lock of the [`RateLimits`] is busy only during a turn. They do
    /// not wait for that one, because some turns take milliseconds.
    hub: Mutex<LocalHub>,
    batches: Arc<Batches>,
}

#[derive(Default)]
struct LocalHub {
    /// The reference is weak, because waiting requests keep the node alive.
    limits: Weak<Mutex<RateLimits>>,
    bypassed: Bypassed,
    decisions: u32,
}

enum Step {
    Decided { verdict: Verdict, should_yield: bool },
    SendTo(NodeId),
}

impl Shortcut {
    /// Opens the shortcut of a hub that has joined. A guest has none, because it owns no keys.
    pub(crate) fn open(&self, cluster: &Cluster, limits: &Arc<Mutex<RateLimits>>) {
        let bypassed = lock(limits).roster.bypassed.clone();
        let mut hub = lock(&self.hub);
        hub.bypassed = bypassed;
        if cluster.kind() != GUEST {
            hub.limits = Arc::downgrade(limits);
        }
    }

    /// Applies an operation at the owner of its bucket, among the hubs of `kind`.
    pub(crate) async fn apply(
        &self,
        cluster: &Cluster,
        kind: &str,
        (bucket, operation): (Check, Operation),
        timeout: Duration,
    ) -> Result<Verdict, RequestError> {
        let started = cluster.now();
        match self.first_step(cluster, &bucket, operation) {
            Some(Step::Decided { verdict, should_yield }) => {
                if should_yield {
                    yield_now().await;
                }
                return Ok(verdict);
            }
            Some(Step::SendTo(owner)) => {
                match self.batches.send(cluster, owner, (bucket.clone(), operation), timeout).await {
                    Ok(Some(verdict)) => return Ok(verdict),
                    Ok(None) => {}
                    // Retrying each operation of a refused batch on its own would multiply the load.
                    Err(error) if is_transient(&error) && !is_overload(&error, cluster) => {}
                    Err(error) => return Err(error),
                }
            }
            None => {}
        }
        let bypassed = lock(&self.hub).bypassed.clone();
        let route =
            Route { cluster: cluster.clone(), kind: kind.into(), bypassed, bucket, operation, timeout };
        Box::pin(route.send(started)).await
    }

    /// Returns the hub to which an operation on `bucket` is sent first.
    #[cfg(feature = "tower")]
    pub(crate) fn owner(&self, cluster: &Cluster, kind: &str, bucket: &Check) -> Option<NodeId> {
        let bypassed = lock(&self.hub).bypassed.clone();
        bypassed.owner(cluster, kind, bucket)
    }

    fn first_step(&self, cluster: &Cluster, bucket: &Check, operation: Operation) -> Option<Step> {
        if cluster.is_stopping() {
            return None;
        }
        let id = bucket.bucket_id();
        let mut hub = lock(&self.hub);
        let limits = hub.limits.upgrade()?;
        let mut limits = limits.try_lock().ok().filter(|limits| limits.roster.is_settled(cluster))?;
        let Some(verdict) = limits.decide_if_owner(bucket, id, operation, cluster) else {
            return Some(Step::SendTo(limits.roster.owner(id.placement).node));
        };
        hub.decisions = (hub.decisions + 1) % YIELD_EVERY;
        Some(Step::Decided { verdict, should_yield: hub.decisions == 0 })
    }
}

impl RateLimits {
    pub(crate) fn serve_batch(
        &mut self,
        operations: &[(Check, Operation)],
        cluster: &Cluster,
    ) -> Vec<Option<Verdict>> {
        if !self.roster.is_settled(cluster) {
            return vec![None; operations.len()];
        }
        let decide = |(bucket, operation): &(Check, Operation)| {
            self.decide_if_owner(bucket, bucket.bucket_id(), *operation, cluster)
        };
        operations.iter().map(decide).collect()
    }

    /// The roster must be settled.
    fn decide_if_owner(
        &mut self,
        bucket: &Check,
        id: BucketId,
        operation: Operation,
        cluster: &Cluster,
    ) -> Option<Verdict> {
        let is_owner = self.roster.owner(id.placement).node == cluster.id();
        is_owner.then(|| self.buckets.apply(bucket, id, operation, cluster.now()))
    }
}

async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
