//! [`Confirmation`], the wait for one event that has been emitted.

use super::error::{Unconfirmed, UnconfirmedReason};
use super::query::{peers, query_member};
use super::rounds::Round;
use crate::api::cluster::Cluster;
use crate::members::member::Member;
use crate::message::applied::{AppliedQuery, Emitted, UnappliedCause};
use crate::node_core::rounds::{Response, Responses};
use crate::sync::{lock, within};
use devts_proto::claim::GUEST;
use devts_proto::{Life, NodeId};
use devts_rt::BoxFuture;
use futures_util::future::{join, join_all};
use std::fmt;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// An unreachable member is declared failed within 4 s, and is no longer waited for after that.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// A future that completes when every member of this node's kind has applied an event. Returned by
/// [`Context::emit_everywhere`](crate::Context::emit_everywhere).
///
/// # Cancel safety
///
/// Dropping it only ends the wait. The event is replicated regardless.
#[must_use = "the event is emitted, but nothing waits for it unless this is awaited"]
pub struct Confirmation {
    cluster: Cluster,
    timeout: Duration,
    state: State,
}

enum State {
    /// During replay nothing is emitted, so there is nothing to wait for.
    Replayed,
    Unpolled(Wait, Round),
    Waiting(BoxFuture<Result<(), Unconfirmed>>),
}

impl Confirmation {
    /// Starts confirming an event that has just been emitted. `event` is `None` during replay.
    pub(crate) fn start(cluster: Cluster, event: Option<Emitted>, to_self: bool) -> Confirmation {
        let state = event.map_or(State::Replayed, |event| {
            let (round, shared) = Round::join(&cluster, event);
            let wait = Wait { cluster: cluster.clone(), event, to_self, shared, individual: Arc::default() };
            State::Unpolled(wait, round)
        });
        Confirmation { cluster, timeout: DEFAULT_TIMEOUT, state }
    }

    /// Sets the time limit, which counts from the first poll. The default is 10 s.
    pub fn timeout(mut self, timeout: Duration) -> Confirmation {
        self.timeout = timeout;
        self
    }
}

impl Future for Confirmation {
    type Output = Result<(), Unconfirmed>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if self.cluster.core.in_turn() && !matches!(self.state, State::Replayed) {
            return Poll::Ready(Err(obstacle_here(&self.cluster, UnconfirmedReason::InTurn)));
        }
        self.state = match std::mem::replace(&mut self.state, State::Replayed) {
            State::Unpolled(wait, round) => State::Waiting(Box::pin(wait.run(round, self.timeout))),
            state => state,
        };
        match &mut self.state {
            State::Waiting(waiting) => waiting.as_mut().poll(cx),
            _ => Poll::Ready(Ok(())),
        }
    }
}

impl fmt::Debug for Confirmation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Confirmation")
    }
}

fn obstacle_here(cluster: &Cluster, reason: UnconfirmedReason) -> Unconfirmed {
    Unconfirmed(vec![(cluster.id(), reason)])
}

struct Wait {
    cluster: Cluster,
    event: Emitted,
    to_self: bool,
    /// The responses to the event's round.
    shared: Arc<Responses>,
    /// The responses to queries for this event alone.
    individual: Arc<Responses>,
}

impl Wait {
    async fn run(self, round: Round, timeout: Duration) -> Result<(), Unconfirmed> {
        if self.cluster.kind() == GUEST {
            return Err(obstacle_here(&self.cluster, UnconfirmedReason::Guest));
        }
        let work = pin!(self.query_all(round));
        let is_durable = within(&*self.cluster.core.runtime, timeout, work).await;
        // No member can have received an event that is not durable, so none of them is to blame.
        if !is_durable.unwrap_or_else(|| self.is_durable()) {
            let reason = is_durable.map_or(UnconfirmedReason::Timeout, |_| UnconfirmedReason::Stopped);
            return Err(obstacle_here(&self.cluster, reason));
        }
        let mut members = self.failures();
        if is_durable.is_none() {
            members
                .extend(self.undecided().into_iter().map(|member| (member.node, UnconfirmedReason::Timeout)));
        }
        members.sort_by_key(|(node, _)| *node);
        members.dedup_by_key(|(node, _)| *node);
        if members.is_empty() { Ok(()) } else { Err(Unconfirmed(members)) }
    }

    /// Completes when the outcome on every member is known. Returns `false` if the node stopped before the
    /// event was durable.
    async fn query_all(&self, round: Round) -> bool {
        // `synced` also waits for later events, so it is skipped if possible.
        if !self.is_durable() && !self.cluster.core.synced().await && !self.is_durable() {
            return false;
        }
        join(round.wait(), self.query(self.own_life().into_iter().collect())).await;
        // A member that became ready during the round may be missing the event. The round can even complete
        // before the event has been sent, if there was no other member.
        loop {
            let members = self.undecided();
            if members.is_empty() {
                return true;
            }
            self.query(members).await;
        }
    }

    async fn query(&self, members: Vec<Life>) {
        if members.is_empty() {
            return;
        }
        let query = AppliedQuery::new(self.event);
        let responses = self.individual.clone(); // a second reference keeps `query_member` retrying
        join_all(members.into_iter().map(|member| query_member(&self.cluster, member, &query, &responses)))
            .await;
    }

    fn is_durable(&self) -> bool {
        self.cluster.core.log.as_ref().is_none_or(|log| log.is_durable(self.event.number))
    }

    /// Returns this node if it is a receiver of the event.
    fn own_life(&self) -> Option<Life> {
        self.to_self.then(|| self.cluster.view().member(self.cluster.id()).map(Member::life))?
    }

    /// Returns the current members on which the outcome is not known yet.
    fn undecided(&self) -> Vec<Life> {
        let mut members = peers(&self.cluster);
        members.extend(self.own_life());
        for responses in [&self.shared, &self.individual] {
            let responses = lock(responses);
            members.retain(|member| !responses.contains_key(member));
        }
        members
    }

    fn failures(&self) -> Vec<(NodeId, UnconfirmedReason)> {
        let mut failures = Vec::new();
        for responses in [&self.shared, &self.individual] {
            for (member, response) in lock(responses).iter() {
                failures.extend(self.failure(response).map(|why| (member.node, why)));
            }
        }
        failures
    }

    /// Returns why a response does not confirm the event, if it does not.
    fn failure(&self, response: &Response) -> Option<UnconfirmedReason> {
        Some(match response {
            Response::Gone => return None,
            Response::Unsupported => UnconfirmedReason::Unsupported,
            Response::Stopped => UnconfirmedReason::Stopped,
            Response::Report(report) if report.unhandled.contains(&self.event.ty) => {
                UnconfirmedReason::NoHandler
            }
            Response::Report(report) => match report.cause(self.event.number)? {
                UnappliedCause::Failed => UnconfirmedReason::Failed,
                UnappliedCause::Gap => UnconfirmedReason::Gap,
                UnappliedCause::Unknown | UnappliedCause::Running => UnconfirmedReason::Unknown,
            },
        })
    }
}
