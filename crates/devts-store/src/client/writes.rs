//! Sends the writes of the map to the leader, and follows a change of leader.
//!
//! A deposed leader may never respond, for example because it is paused, so no call waits for it alone. But a
//! write is sent again only once the local Raft log proves that it was not applied.

use super::{Client, RETRY};
use crate::error::StoreError;
use crate::raft::message::{ClientRequest, ClientResponse, Propose, ProposeInTerm, Refusal};
use crate::server::context::Cx;
use crate::server::{Server, max_calls};
use crate::status::leader::KnownLeader;
use crate::storage::map::{Namespace, Write, WriteOutcome};
use crate::support::gate::{Applicant, Gate, Refused, Ticket};
use crate::support::overload::Excess;
use crate::waiters::loads::MAX_WRITES;
use devts::__private::Waiting;
use devts::errors::RequestError;
use devts::toolkit::extension;
use devts::{Feed, FeedItem, NodeId};
use futures_util::future::{Either, select};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// How often a call that waits for another node checks whether the term has changed.
const TERM_POLL: Duration = Duration::from_millis(100);

const NOT_LEADER: ClientResponse = ClientResponse::Refused(Refusal::NotLeader);

/// The leader that a call is sent to, and the resources that the call holds meanwhile.
struct Route {
    leader: NodeId,
    term: u64,
    /// A write that is forwarded to another node, and a feed that yields its outcome from the local Raft log.
    forwarded: Option<(Propose, Feed<ClientResponse>)>,
    /// Counts a forwarded user call towards the limit of calls in flight.
    permit: Option<Arc<()>>,
}

impl Route {
    /// Lease writes need no permit, so that user traffic cannot starve renewals.
    fn to(leader: NodeId, write: Write, server: &mut Server, cx: &mut Cx) -> Result<Route, Refusal> {
        let term = server.term();
        if leader == cx.id() {
            return Ok(Route { leader, term, forwarded: None, permit: None });
        }
        let permit = match Namespace::of(&write.key) {
            Namespace::Leases => None,
            _ => Some(server.permit(cx).ok_or(Refusal::Busy)?),
        };
        let id = cx.random();
        let outcome = server.on_write_sent(id, write.clone(), term).ok_or(Refusal::NotLeader)?;
        Ok(Route { leader, term, forwarded: Some((Propose { write, id }, outcome)), permit })
    }
}

/// The result of sending a request once.
enum Attempt {
    Response(ClientResponse),
    /// The request may have been handled, but no response will arrive.
    Lost,
    Stopped,
}

impl Attempt {
    fn response(self) -> Result<ClientResponse, StoreError> {
        match self {
            Attempt::Response(response) => Ok(response),
            Attempt::Lost => Err(StoreError::Unknown),
            Attempt::Stopped => Err(StoreError::Stopped),
        }
    }
}

impl From<Result<ClientResponse, RequestError>> for Attempt {
    fn from(result: Result<ClientResponse, RequestError>) -> Attempt {
        match result {
            Ok(response) => Attempt::Response(response),
            Err(RequestError::Stopped) => Attempt::Stopped,
            Err(RequestError::Busy { .. } | RequestError::Full { .. }) => {
                Attempt::Response(ClientResponse::Refused(Refusal::Busy))
            }
            Err(error) if error.may_have_run() => Attempt::Lost,
            Err(_) => Attempt::Response(NOT_LEADER),
        }
    }
}

impl Client {
    /// Commits a user's write, once the earlier ones leave capacity for it.
    pub(super) async fn write_through_gate(&self, write: Write) -> Result<u64, StoreError> {
        self.node.check_can_wait()?;
        let gate = extension::<Gate>(&self.node);
        let limit =
            if extension::<KnownLeader>(&self.node).is_local() { MAX_WRITES } else { max_calls(&self.node) };
        let started = self.node.now();
        let call = Applicant { bytes: write.len(), limit, started, timeout: self.call_timeout };
        let result = match gate.enter_lane(&self.node, self.issuer, call).await {
            Ok(ticket) => self.write_since(write, started, self.call_timeout, Some(ticket)).await,
            Err(Refused::Congested) => Err(StoreError::Busy),
            Err(Refused::Stalled) => Err(StoreError::NoMajority),
        };
        if result == Err(StoreError::Busy) {
            gate.report_refusal(&self.node, Excess::Writes);
        }
        result
    }

    /// Commits a write within the given timeout, and returns its version.
    pub(crate) async fn write(&self, write: Write, timeout: Duration) -> Result<u64, StoreError> {
        self.write_since(write, self.node.now(), timeout, None).await
    }

    /// Retries until the timeout, but only while the write is certain to have had no effect.
    async fn write_since(
        &self,
        write: Write,
        started: Duration,
        timeout: Duration,
        mut ticket: Option<Ticket>,
    ) -> Result<u64, StoreError> {
        let mut refused = StoreError::NoMajority;
        loop {
            let routed = write.clone();
            let find = move |server: &mut Server, cx: &mut Cx| {
                if let (Namespace::Users, Some(refusal)) = (Namespace::of(&routed.key), server.refusal()) {
                    return Err(refusal);
                }
                Ok(server.leader(cx.id()).map(|leader| Route::to(leader, routed, server, cx)))
            };
            let found = self.node.with(find).await??;
            // A request with a zero timeout would hide the real cause. So would a late one in a busy store.
            let waiting = Waiting { waited: self.node.now() - started, timeout };
            if waiting.waited >= timeout || (refused == StoreError::Busy && waiting.is_late()) {
                return Err(refused);
            }
            if let Some(route) = found {
                let response = match route {
                    Ok(route) => self.attempt(route, &write, started + timeout).await.response()?,
                    Err(why) => ClientResponse::Refused(why),
                };
                match response {
                    ClientResponse::Write(outcome) => {
                        ticket.into_iter().for_each(|ticket| ticket.served(self.node.now()));
                        return version_of(outcome);
                    }
                    ClientResponse::Refused(Refusal::Full) => return Err(StoreError::Full),
                    ClientResponse::Refused(why) => refused = StoreError::of(why),
                    ClientResponse::Read(_) => return Err(StoreError::Unknown),
                }
            }
            // The deletes that would free up space must not wait behind this write.
            ticket.take_if(|_| refused == StoreError::StorageFull);
            self.node.sleep(RETRY).await;
        }
    }

    async fn attempt(&self, mut route: Route, write: &Write, deadline: Duration) -> Attempt {
        if let Some((propose, outcome)) = route.forwarded.take() {
            return self.forward(route, propose, outcome, deadline).await;
        }
        // This node leads, and responds even if it is deposed.
        let request = ClientRequest::Write(write.clone());
        self.node.request(route.leader, request).timeout(self.time_until(deadline)).await.into()
    }

    /// Forwards a write to the leader, and takes its outcome from the response or from the local Raft log.
    ///
    /// The leader reports the write's log position before it is committed. If the leader then fails, this
    /// node learns the outcome from the entry that it applies at that position, and the caller is spared an
    /// `Unknown`. If the position is still unknown once this node has caught up, it stays so.
    async fn forward(
        &self,
        route: Route,
        propose: Propose,
        mut outcome: Feed<ClientResponse>,
        deadline: Duration,
    ) -> Attempt {
        let Route { leader, term, permit, .. } = route;
        let id = propose.id;
        let timeout = self.time_until(deadline);
        let response = self.node.request(leader, ProposeInTerm { propose, term }).timeout(timeout);
        let from_leader = async {
            let deposed = async {
                self.end_of_term(term).await;
                drop(permit);
                _ = self.catch_up(deadline).await;
            };
            let attempt = match select(response, pin!(deposed)).await {
                Either::Left((response, _)) => response.into(),
                Either::Right(_) => return Attempt::Lost,
            };
            if matches!(attempt, Attempt::Lost) {
                _ = self.catch_up(deadline).await;
            }
            attempt
        };
        let mut from_log = pin!(outcome.next());
        match select(from_log.as_mut(), pin!(from_leader)).await {
            Either::Left((Some(FeedItem::Item(response)), _)) => return Attempt::Response(response),
            Either::Left((_, from_leader)) => return from_leader.await,
            Either::Right((Attempt::Lost, _)) => {}
            Either::Right((attempt, _)) => return attempt,
        }
        _ = self.node.with(move |server, _| server.on_write_lost(id)).await;
        match self.node.with_timeout(self.time_until(deadline), from_log).await {
            Ok(Some(FeedItem::Item(response))) => Attempt::Response(response),
            _ => Attempt::Lost,
        }
    }

    /// Waits until this node is in another term.
    async fn end_of_term(&self, term: u64) {
        loop {
            self.node.sleep(TERM_POLL).await;
            if self.node.with(|server, _| server.term()).await.is_ok_and(|current| current != term) {
                return;
            }
        }
    }
}

fn version_of(outcome: WriteOutcome) -> Result<u64, StoreError> {
    match outcome {
        WriteOutcome::Applied(version) => Ok(version),
        WriteOutcome::Conflict(now) => Err(StoreError::Changed { now }),
    }
}
