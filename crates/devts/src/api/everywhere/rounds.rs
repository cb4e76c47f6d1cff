//! Batches the confirmations of concurrent events.
//!
//! If no round is running, an event is a round by itself, which its caller polls. Otherwise the event joins
//! the next round. That round is a task, and starts when the running one completes, or after [`LINGER`] at
//! the latest.
//!
//! Every round has exactly one task that polls it. The callers must not poll a round jointly through
//! `futures::Shared`, which can lose a wakeup if one of them stops polling.

use super::query::{peers, query_member};
use super::timing;
use crate::api::cluster::Cluster;
use crate::message::applied::{AppliedQuery, Emitted};
use crate::node_core::rounds::{NextRound, Responses};
use crate::node_core::turn::{self, TurnMarker};
use crate::sync::lock;
use crate::sync::oneshot::{Receiver, Sender, oneshot};
use devts_rt::BoxFuture;
use futures_util::FutureExt;
use futures_util::future::{join_all, select};
use std::sync::Arc;
use std::time::Duration;

/// The longest time that a round waits for the previous one. Waiting longer would add a second round trip to
/// each event on a slow network, and pass the delay of one round on to the next.
const LINGER: Duration = Duration::from_millis(1);

/// How a caller waits for its round.
pub(super) enum Round {
    Completed,
    Unbatched(BoxFuture<()>),
    Batched(Receiver<()>),
}

impl Round {
    /// Adds an event that has just been emitted to a round.
    pub(super) fn join(cluster: &Cluster, event: Emitted) -> (Round, Arc<Responses>) {
        let mut rounds = lock(&cluster.core.rounds);
        if let Some(next) = &mut rounds.next {
            let (caller, completed) = oneshot();
            next.query.add(event);
            next.callers.push(caller);
            return (Round::Batched(completed), next.responses.clone());
        }
        let query = AppliedQuery::new(event);
        let responses = Arc::<Responses>::default();
        let (running, latest) = oneshot();
        let mut previous = rounds.latest.replace(latest);
        if let Some(previous) = previous.take_if(|previous| previous.now_or_never().is_none()) {
            let (caller, completed) = oneshot();
            rounds.next = Some(NextRound { query, responses: responses.clone(), callers: vec![caller] });
            drop(rounds);
            let waiting = WaitingRound(Some(cluster.clone()));
            cluster.spawn(waiting.run_after(previous, cluster.core.runtime.sleep(LINGER), running));
            return (Round::Batched(completed), responses);
        }
        drop(rounds);
        // Start now, so that the requests travel together with the event and each member wakes up only once.
        // The marker keeps deadlock detection from assuming that the current turn waits for them.
        let mut round: BoxFuture<()> = Box::pin(run(cluster.clone(), query, responses.clone(), running));
        match turn::marked(TurnMarker::detached(&cluster.core), || (&mut round).now_or_never()) {
            Some(()) => (Round::Completed, responses),
            None => (Round::Unbatched(round), responses),
        }
    }

    /// Completes when every member has responded, or when the round is aborted because the node stops.
    pub(super) async fn wait(self) {
        match self {
            Round::Completed => {}
            Round::Unbatched(round) => round.await,
            Round::Batched(completed) => _ = completed.await,
        }
    }
}

/// The round in `Rounds::next`. Releases its callers if the node stops before the round has started.
struct WaitingRound(Option<Cluster>);

impl WaitingRound {
    async fn run_after(mut self, previous: Receiver<()>, linger: BoxFuture<()>, running: Sender<()>) {
        select(previous, linger).await;
        let (cluster, NextRound { query, responses, callers }) = self.take().expect("a round starts once");
        run(cluster, query, responses, running).await;
        drop(callers);
    }

    fn take(&mut self) -> Option<(Cluster, NextRound)> {
        let cluster = self.0.take()?;
        let next = lock(&cluster.core.rounds).next.take()?;
        Some((cluster, next))
    }
}

impl Drop for WaitingRound {
    fn drop(&mut self) {
        self.take();
    }
}

/// Runs one round. Dropping `_running` lets the next round start.
async fn run(cluster: Cluster, query: AppliedQuery, responses: Arc<Responses>, _running: Sender<()>) {
    let members = peers(&cluster);
    // A single member has no peer to be compared with.
    if members.len() > 1 && timing::is_due(&cluster) {
        return timing::run(&cluster, members, &query, &responses).await;
    }
    join_all(members.into_iter().map(|member| query_member(&cluster, member, &query, &responses))).await;
}
