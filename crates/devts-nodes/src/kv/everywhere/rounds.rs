//! Batches the confirmations of concurrent writes.
//!
//! A write starts a round immediately if no other round is running. Otherwise it joins the next round, which
//! starts when the running one completes, or after [`LINGER`] at the latest. A round is a shared future that
//! its waiting callers drive, so it needs no task and is cancelled with the last of them.

use super::query::{Method, OlderMembers, Query, Writes};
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

type Round = Shared<BoxFuture<'static, Query>>;

/// The writes of a round, or `None` once the round has started.
#[derive(Clone, Debug, Default)]
struct Batch(Arc<Mutex<Option<Vec<Writes>>>>);

impl Batch {
    fn lock(&self) -> MutexGuard<'_, Option<Vec<Writes>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What one caller has to wait for.
pub(crate) struct Confirmation {
    writes: Writes,
    /// `None` if the call has emitted nothing.
    round: Option<Round>,
}

impl Confirmation {
    /// Returns a confirmation of entries that a call has found and left unchanged. They can come from a node
    /// that is cut off, so they must not hold up a round.
    pub(crate) fn of_existing(writes: Writes) -> Confirmation {
        Confirmation { writes, round: None }
    }

    /// Returns the members that have not confirmed the writes in time. The writes must be durable by now.
    pub(crate) async fn wait(self, cluster: &Cluster) -> Vec<NodeId> {
        let (mut query, method) = match self.round {
            Some(round) => (round.await, Method::Batched),
            None => (Query::new(cluster.clone(), OlderMembers::default()), Method::Polled),
        };
        // A round can complete before the writes are durable and have been sent, for example if there was no
        // other member. Any member that has become ready since then is still missing them.
        query.run(&[self.writes], method).await;
        query.unconfirmed
    }
}

/// The confirmation rounds of one node.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    latest: Option<WeakShared<BoxFuture<'static, Query>>>,
    /// The writes of the latest round.
    batch: Batch,
    older_members: OlderMembers,
}

impl Rounds {
    /// Adds writes that the current turn has just emitted to a round.
    pub(crate) fn confirm(&mut self, writes: Writes, cluster: &Cluster) -> Confirmation {
        Confirmation { round: Some(self.join(writes.clone(), cluster)), writes }
    }

    fn join(&mut self, writes: Writes, cluster: &Cluster) -> Round {
        let latest =
            self.latest.as_ref().and_then(WeakShared::upgrade).filter(|round| round.peek().is_none());
        if let Some(round) = &latest
            && let Some(batch) = self.batch.lock().as_mut()
        {
            batch.push(writes);
            return round.clone();
        }
        let is_idle = latest.is_none();
        self.batch = Batch(Arc::new(Mutex::new(Some(vec![writes]))));
        let round = run(cluster.clone(), latest, self.batch.clone(), self.older_members.clone());
        let round = round.boxed().shared();
        self.latest = round.downgrade();
        if is_idle {
            // The requests then travel together with the event, and each member wakes up once instead of
            // twice.
            poll_detached(cluster, &mut round.clone());
        }
        round
    }
}

async fn run(cluster: Cluster, previous: Option<Round>, batch: Batch, older: OlderMembers) -> Query {
    if let Some(previous) = previous {
        select(previous, pin!(cluster.sleep(LINGER))).await;
    }
    let calls = batch.lock().take().expect("a round starts once");
    let mut query = Query::new(cluster, older);
    query.run(&calls, Method::Batched).await;
    query
}
