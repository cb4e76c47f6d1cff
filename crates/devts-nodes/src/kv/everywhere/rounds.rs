//! Batches the confirmations of concurrent writes.
//!
//! A write starts a round immediately if no other round is running. Otherwise it joins the next round, which
//! starts when the running one completes. A round is a shared future that its waiting callers drive, so it
//! needs no task and is cancelled with the last of them.

use super::events::WriteId;
use super::query::{OlderMembers, Query};
use devts::toolkit::poll_detached;
use devts::{Cluster, NodeId};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, WeakShared, select};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The longest time that a round waits for the previous one. Waiting longer would add a second round trip to
/// each write on a slow network, and pass the delay of one round on to the next.
const LINGER: Duration = Duration::from_millis(1);

/// Resolves to the members that have not confirmed the writes of the round in time.
pub(crate) type Round = Shared<BoxFuture<'static, Vec<NodeId>>>;

/// The writes of a round, or `None` once the round has started.
#[derive(Clone, Debug, Default)]
struct Batch(Arc<Mutex<Option<Vec<WriteId>>>>);

impl Batch {
    fn lock(&self) -> MutexGuard<'_, Option<Vec<WriteId>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The confirmation rounds of one node.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    latest: Option<WeakShared<BoxFuture<'static, Vec<NodeId>>>>,
    /// The writes of the latest round.
    batch: Batch,
    older_members: OlderMembers,
}

impl Rounds {
    /// Returns the round that confirms `writes`, which the current turn has just emitted.
    pub(crate) fn join(&mut self, writes: Vec<WriteId>, cluster: &Cluster) -> Round {
        let latest =
            self.latest.as_ref().and_then(WeakShared::upgrade).filter(|round| round.peek().is_none());
        if let Some(round) = &latest
            && let Some(batch) = self.batch.lock().as_mut()
        {
            batch.extend(writes);
            return round.clone();
        }
        let is_idle = latest.is_none();
        self.batch = Batch(Arc::new(Mutex::new(Some(writes))));
        let round = run(cluster.clone(), latest, self.batch.clone(), self.older_members.clone());
        let round = round.boxed().shared();
        self.latest = round.downgrade();
        if is_idle {
            // The requests then travel together with the event, and each member wakes up once instead of twice.
            poll_detached(cluster, &mut round.clone());
        }
        round
    }
}

async fn run(cluster: Cluster, previous: Option<Round>, batch: Batch, older: OlderMembers) -> Vec<NodeId> {
    if let Some(previous) = previous {
        select(previous, pin!(cluster.sleep(LINGER))).await;
    }
    let writes = batch.lock().take().expect("a round starts once");
    Query::new(cluster, older).unconfirmed(&writes).await
}
