//! Sends reads and writes to the leader, and follows a change of leader.
//!
//! A deposed leader may never respond, for example because it is paused, so no call waits for it alone. A
//! read is simply sent again. A write is sent again only once the local Raft log proves that it was not
//! applied.

use super::{Client, RETRY};
use crate::error::StoreError;
use crate::raft::message::{ClientRequest, ClientResponse, Propose, ProposeInTerm, Refusal};
use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::map::{Namespace, Write};
use devts::__private::Waiting;
use devts::errors::RequestError;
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
    /// Prepares a write, or else a read. Lease writes need no permit, so that user traffic cannot starve
    /// renewals.
    fn to(leader: NodeId, write: Option<Write>, server: &mut Server, cx: &mut Cx) -> Result<Route, Refusal> {
        let term = server.term();
        if leader == cx.id() {
            return Ok(Route { leader, term, forwarded: None, permit: None });
        }
        let permit = match &write {
            Some(write) if Namespace::of(&write.key) == Namespace::Leases => None,
            _ => Some(server.permit().ok_or(Refusal::Busy)?),
        };
        let id = cx.random();
        let writers = server.writers().ok_or(Refusal::NotLeader)?;
        let forwarded = write.map(|write| {
            let outcome = writers.sent(id, write.clone(), term);
            (Propose { write, id }, outcome)
        });
        Ok(Route { leader, term, forwarded, permit })
    }
}

/// The result of sending a request once.
enum Attempt {
    Response(ClientResponse),
    /// The request may have been handled, but no response will arrive.
    Lost,
    Stopped,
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
    /// Sends a request to the leader. Retries until the deadline, but only while the request is certain to
    /// have had no effect.
    pub(super) async fn call_leader(
        &self,
        request: ClientRequest,
        deadline: Duration,
    ) -> Result<ClientResponse, StoreError> {
        let mut refused = StoreError::NoMajority;
        let started = self.node.now();
        loop {
            let write = match &request {
                ClientRequest::Write(write) => Some(write.clone()),
                ClientRequest::Read => None,
            };
            let find = move |server: &mut Server, cx: &mut Cx| {
                let leader = server.leader(cx.id())?;
                Some(Route::to(leader, write, server, cx))
            };
            let found = self.node.with(find).await?;
            // A request with a zero timeout would hide the real cause. So would a late one in a busy store.
            let now = self.node.now();
            let waiting = || Waiting { waited: now - started, timeout: deadline.saturating_sub(started) };
            if now >= deadline || (refused == StoreError::Busy && waiting().is_late()) {
                return Err(refused);
            }
            if let Some(route) = found {
                let attempt = match route {
                    Ok(route) => self.attempt(route, &request, deadline).await,
                    Err(why) => Attempt::Response(ClientResponse::Refused(why)),
                };
                match attempt {
                    Attempt::Response(ClientResponse::Refused(Refusal::Full)) => {
                        return Err(StoreError::Full);
                    }
                    Attempt::Response(ClientResponse::Refused(why)) => refused = StoreError::of(why),
                    Attempt::Response(response) => return Ok(response),
                    Attempt::Lost if matches!(request, ClientRequest::Write(_)) => {
                        return Err(StoreError::Unknown);
                    }
                    Attempt::Lost => refused = StoreError::NoMajority,
                    Attempt::Stopped => return Err(StoreError::Stopped),
                }
            }
            self.node.sleep(RETRY).await;
        }
    }

    async fn attempt(&self, mut route: Route, request: &ClientRequest, deadline: Duration) -> Attempt {
        if let Some((propose, outcome)) = route.forwarded.take() {
            return self.forward(route, propose, outcome, deadline).await;
        }
        let response = self.node.request(route.leader, request.clone()).timeout(self.time_until(deadline));
        if route.leader == self.node.id() {
            return response.await.into(); // this node responds when it is deposed
        }
        match select(response, pin!(self.end_of_term(route.term))).await {
            Either::Left((response, _)) => response.into(),
            Either::Right(_) => Attempt::Lost,
        }
    }

    /// Forwards a write to the leader, and takes its outcome from the response or from the local Raft log.
    ///
    /// The leader reports the write's log position before it is committed. If the leader then fails, this
    /// node learns the outcome from the entry that it applies at that position, and the caller is spared an
    /// `Unknown`.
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
                drop(permit); // catching up needs one
                self.catch_up(deadline).await;
            };
            let attempt = match select(response, pin!(deposed)).await {
                Either::Left((response, _)) => response.into(),
                Either::Right(_) => return Attempt::Lost,
            };
            if matches!(attempt, Attempt::Lost) {
                self.catch_up(deadline).await;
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
        _ = self.node.with(move |server, _| server.writers().map(|writers| writers.lost(id))).await;
        match self.node.with_timeout(self.time_until(deadline), from_log).await {
            Ok(Some(FeedItem::Item(response))) => Attempt::Response(response),
            _ => Attempt::Lost,
        }
    }

    /// Waits until this node has caught up with a working leader. If that has not revealed the outcome or the
    /// position of a forwarded write, waiting longer would not either.
    async fn catch_up(&self, deadline: Duration) {
        if let Ok(index) = self.read_index(deadline).await {
            _ = self.read_at(index, deadline, |_| ()).await;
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

    fn time_until(&self, deadline: Duration) -> Duration {
        deadline.saturating_sub(self.node.now())
    }
}
