//! Batches the confirmations of concurrent writes.
//!
//! If no round is running, a write is a round by itself, which its caller polls. Otherwise the write joins
//! the next round. That round is a task, and starts when the running one completes, or after [`LINGER`] at
//! the latest.
//!
//! Every round has exactly one task that polls it. The callers must not poll a round jointly through
//! `futures::Shared`, which can lose a wakeup if one of them stops polling.

use super::query::{Method, Query, Writes};
use devts::toolkit::poll_detached;
use devts::{Cluster, NodeId};
use futures_channel::oneshot::{self, Receiver, Sender};
use futures_util::future::{BoxFuture, select};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The longest time that a round waits for the previous one. Waiting longer would add a second round trip to
/// each write on a slow network, and pass the delay of one round on to the next.
const LINGER: Duration = Duration::from_millis(1);

/// A call whose writes wait for the next round, and the channel for the result.
type Call = (Writes, Sender<Query>);

/// The calls of the next round, or `None` if no round is waiting to start.
#[derive(Clone, Debug, Default)]
struct Batch(Arc<Mutex<Option<Vec<Call>>>>);

impl Batch {
    fn lock(&self) -> MutexGuard<'_, Option<Vec<Call>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How a caller gets the result of its round.
enum Round {
    /// The call has emitted nothing, and takes part in no round.
    Skipped,
    Completed(Query),
    Unbatched(BoxFuture<'static, Query>),
    Batched(Receiver<Query>),
}

/// What one caller has to wait for.
pub(crate) struct Confirmation {
    writes: Writes,
    round: Round,
}

impl Confirmation {
    /// Returns a confirmation of entries that a call has found and left unchanged. They can come from a node
    /// that is cut off, so they must not hold up a round.
    pub(crate) fn for_existing(writes: Writes) -> Confirmation {
        Confirmation { writes, round: Round::Skipped }
    }

    /// Returns the members that have not confirmed the writes in time. The writes must be durable by now.
    pub(crate) async fn wait(self, cluster: &Cluster) -> Vec<NodeId> {
        let method = if matches!(self.round, Round::Skipped) { Method::Polled } else { Method::Batched };
        let result = match self.round {
            Round::Skipped => None,
            Round::Completed(query) => Some(query),
            Round::Unbatched(round) => Some(round.await),
            Round::Batched(result) => result.await.ok(), // a node that stops aborts its rounds
        };
        let mut query = result.unwrap_or_else(|| Query::new(cluster.clone()));
        // A round can complete before the writes are durable and have been sent, for example if there was no
        // other member. A member that became ready afterwards is still missing them.
        query.run(&[self.writes], method).await;
        query.unconfirmed
    }
}

/// The confirmation rounds of one node.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    /// Is closed when the latest round has completed or was cancelled.
    latest: Option<Receiver<()>>,
    next: Batch,
}

impl Rounds {
    /// Adds writes that the current turn has just emitted to a round.
    pub(crate) fn confirm(&mut self, writes: Writes, cluster: &Cluster) -> Confirmation {
        Confirmation { round: self.join(writes.clone(), cluster), writes }
    }

    fn join(&mut self, writes: Writes, cluster: &Cluster) -> Round {
        let (sender, result) = oneshot::channel();
        if let Some(calls) = self.next.lock().as_mut() {
            calls.push((writes, sender));
            return Round::Batched(result);
        }
        let (running, completed) = oneshot::channel();
        let query = Query::new(cluster.clone());
        let mut previous = self.latest.replace(completed);
        if let Some(previous) = previous.take_if(|previous| previous.try_recv().is_ok()) {
            *self.next.lock() = Some(vec![(writes, sender)]);
            let linger = cluster.sleep(LINGER);
            let batch = self.next.clone();
            cluster.spawn(async move {
                select(previous, pin!(linger)).await;
                run_batch(batch, query, running).await;
            });
            return Round::Batched(result);
        }
        // Start now, so that the requests travel together with the event and each member wakes up only once.
        let mut round: BoxFuture<'static, Query> = Box::pin(run(vec![writes], query, running));
        poll_detached(cluster, &mut round).map_or(Round::Unbatched(round), Round::Completed)
    }
}

async fn run_batch(batch: Batch, query: Query, running: Sender<()>) {
    let calls = batch.lock().take().expect("a round starts once");
    let (writes, callers): (Vec<_>, Vec<_>) = calls.into_iter().unzip();
    let query = run(writes, query, running).await;
    callers.into_iter().for_each(|caller| _ = caller.send(query.clone()));
}

/// Runs one round. Dropping `_running` lets the next round start.
async fn run(calls: Vec<Writes>, mut query: Query, _running: Sender<()>) -> Query {
    query.run(&calls, Method::Batched).await;
    query
}
