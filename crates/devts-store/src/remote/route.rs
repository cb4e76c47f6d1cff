//! Sends the requests of a [`RemoteStore`] to a node of the store, and fails over to another.

use super::errors::{for_caller, is_fault_of_node, is_outdated, is_overload, may_have_been_applied};
use super::replicas::Replicas;
use super::{ROUND_TRIP_MARGIN, RemoteStore};
use crate::error::StoreError;
use crate::support::gate::Ticket;
use devts::errors::RequestError;
use devts::{Event, NodeId};
use devts_proto::sorted::SortedSet;
use futures_util::future::{Either, select};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// The delay before the next attempt, once no untried node is left.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Where the requests of a client go.
#[derive(Clone, Debug)]
pub(super) enum Route {
    Node(NodeId),
    /// Shared by the clones of a client, so that they find a node only once.
    Kind(Arc<Replicas>),
}

/// Whether a request may be sent again after its response was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The request changes nothing, so it can be repeated.
    Read,
    /// The request may have been applied, so it must not be repeated.
    Write,
}

impl RemoteStore {
    /// Sends the request that `event` makes from a timeout in milliseconds. `bytes` is its approximate size.
    pub(super) async fn request<E: Event>(
        &self,
        effect: Effect,
        bytes: usize,
        event: impl Fn(u64) -> E,
    ) -> Result<E::Reply, StoreError> {
        self.exchange(effect, bytes, event).await.map_err(|error| for_caller(effect, error))
    }

    /// Like [`RemoteStore::request`], but returns an error as the store's node has sent it.
    pub(super) async fn exchange<E: Event>(
        &self,
        effect: Effect,
        bytes: usize,
        event: impl Fn(u64) -> E,
    ) -> Result<E::Reply, RequestError> {
        match &self.route {
            Route::Node(node) => {
                let started = self.cluster.now();
                let ticket = self.admit(*node, bytes, started).await?;
                let timeout = self.timeout.saturating_sub(self.cluster.now() - started);
                self.attempt(*node, ticket, timeout, &event).await
            }
            Route::Kind(replicas) => self.request_any(replicas, effect, bytes, event).await,
        }
    }

    async fn request_any<E: Event>(
        &self,
        replicas: &Arc<Replicas>,
        effect: Effect,
        bytes: usize,
        event: impl Fn(u64) -> E,
    ) -> Result<E::Reply, RequestError> {
        let started = self.cluster.now();
        let deadline = started.saturating_add(self.timeout);
        let mut failed = SortedSet::new();
        let mut last_error = None;
        loop {
            if let Some(node) = replicas.choose(&self.cluster, &failed).await {
                let moved = || replicas.moved_from(node, &self.cluster, &failed);
                let ticket = match select(pin!(self.admit(node, bytes, started)), pin!(moved())).await {
                    Either::Left((ticket, _)) => ticket?,
                    Either::Right(_) => continue,
                };
                // The capacity may be free only because other calls have moved to another node.
                if replicas.has_moved_from(node, &failed) && self.cluster.now() < deadline {
                    continue;
                }
                let response =
                    pin!(self.attempt(node, ticket, self.time_for_attempt(effect, deadline), &event));
                let result = match select(response, pin!(moved())).await {
                    Either::Left((result, _)) => result,
                    Either::Right(_) if effect == Effect::Read && self.cluster.now() < deadline => continue,
                    // A deposed leader forwards a write when it resumes, so a second one could apply it
                    // twice.
                    Either::Right(((), response)) => response.await,
                };
                let error = match result {
                    Err(error) if is_fault_of_node(&error) || is_outdated(&error) => error,
                    // A node that is behind refuses calls too, and those were not applied.
                    Err(error) if is_overload(&error) => {
                        replicas.review(&self.cluster, &failed).await;
                        if !replicas.has_moved_from(node, &failed) {
                            return Err(error);
                        }
                        error
                    }
                    result => {
                        replicas.served(self.cluster.now() - started, &self.cluster);
                        return result;
                    }
                };
                replicas.leave(node);
                if effect == Effect::Write && may_have_been_applied(&error) {
                    return Err(error);
                }
                failed.insert(node);
                last_error = Some(error);
            } else if self.cluster.is_stopping() {
                return Err(RequestError::Stopped);
            } else if let Some(error) = last_error.take_if(|error| is_outdated(error)) {
                return Err(error); // no node knows the query, and waiting will not change that
            } else {
                failed.clear();
                self.cluster.sleep(RETRY_DELAY).await;
            }
            if self.cluster.now() >= deadline {
                return Err(
                    last_error.unwrap_or(RequestError::NoMemberOfKind { kind: replicas.kind.clone() })
                );
            }
        }
    }

    /// A node without a quorum holds a read until its timeout, so a read leaves time for another node. A
    /// write is refused earlier, and must not get so little time that it expires in flight, with an unknown
    /// outcome.
    fn time_for_attempt(&self, effect: Effect, deadline: Duration) -> Duration {
        let remaining = deadline.saturating_sub(self.cluster.now()).max(self.timeout / 4);
        match effect {
            Effect::Read => remaining.min(self.timeout / 2),
            Effect::Write => remaining,
        }
    }

    async fn attempt<E: Event>(
        &self,
        node: NodeId,
        ticket: Ticket,
        timeout: Duration,
        event: &impl Fn(u64) -> E,
    ) -> Result<E::Reply, RequestError> {
        let event = event(timeout.as_millis() as u64);
        let result =
            self.cluster.request(node, event).timeout(timeout.saturating_add(ROUND_TRIP_MARGIN)).await;
        if !result.as_ref().is_err_and(is_fault_of_node) {
            ticket.served(self.cluster.now());
        }
        result
    }

    /// Returns the node for an exchange of several messages, which must all go to the same node.
    pub(super) async fn node(&self) -> Result<NodeId, RequestError> {
        let replicas = match &self.route {
            Route::Node(node) => return Ok(*node),
            Route::Kind(replicas) => replicas,
        };
        let deadline = self.cluster.now().saturating_add(self.timeout);
        replicas.leave_current(); // the exchange cannot move later, so it must not start on a deposed leader
        loop {
            match replicas.choose(&self.cluster, &SortedSet::new()).await {
                Some(node) => return Ok(node),
                None if self.cluster.is_stopping() => return Err(RequestError::Stopped),
                None if self.cluster.now() < deadline => self.cluster.sleep(RETRY_DELAY).await,
                None => return Err(RequestError::NoMemberOfKind { kind: replicas.kind.clone() }),
            }
        }
    }
}
