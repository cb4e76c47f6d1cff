//! Chooses the node of the store to which a [`RemoteStore`] sends a request, and fails over to another.

use super::errors::{for_caller, is_fault_of_node, is_outdated};
use super::{ROUND_TRIP_MARGIN, RemoteStore};
use crate::status::StatusRequest;
use crate::support::gate::Ticket;
use crate::support::sync::lock;
use devts::errors::RequestError;
use devts::{Cluster, Event, NodeId};
use devts_proto::sorted::{SortedMap, SortedSet};
use futures_channel::oneshot;
use futures_util::future::{BoxFuture, Either, Shared, WeakShared, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// How long a node may take to report its status before it is passed over.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a client whose requests get no response looks for another leader.
const LEADER_POLL: Duration = Duration::from_secs(1);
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

/// A call of [`most_suitable`].
type Search = BoxFuture<'static, Option<(NodeId, bool)>>;

/// The nodes of one store.
#[derive(Debug)]
pub(super) struct Replicas {
    kind: String,
    /// The node that is used until a request to it fails, or is slow while another node leads.
    current: Mutex<Option<NodeId>>,
    /// When a waiting request may next look for another leader. One does so on behalf of all.
    next_poll: Mutex<Duration>,
    /// The searches in progress, by their candidates.
    searches: Mutex<SortedMap<Vec<NodeId>, WeakShared<Search>>>,
    /// Dropping this stops the guest that was joined for this client.
    _guest: Option<oneshot::Sender<()>>,
}

impl Replicas {
    pub(super) fn new(kind: String, guest: Option<oneshot::Sender<()>>) -> Replicas {
        Replicas {
            kind,
            current: Mutex::default(),
            next_poll: Mutex::default(),
            searches: Mutex::default(),
            _guest: guest,
        }
    }

    fn current(&self) -> MutexGuard<'_, Option<NodeId>> {
        lock(&self.current)
    }

    fn candidates(&self, cluster: &Cluster, failed: &SortedSet<NodeId>) -> Vec<NodeId> {
        let view = cluster.view();
        let ready = view.iter().filter(|member| member.kind == self.kind && member.ready);
        ready.map(|member| member.id).filter(|id| !failed.contains(id)).collect()
    }

    /// Concurrent calls share a search. Otherwise the probes of a burst would be refused as an overload.
    fn search(&self, cluster: &Cluster, candidates: Vec<NodeId>) -> Shared<Search> {
        let mut searches = lock(&self.searches);
        searches.retain(|_, search| search.upgrade().is_some_and(|search| search.peek().is_none()));
        if let Some(search) = searches.get(&candidates).and_then(WeakShared::upgrade) {
            return search;
        }
        let search = most_suitable(cluster.clone(), candidates.clone()).boxed().shared();
        searches.insert(candidates, search.downgrade().expect("the search has not been polled"));
        search
    }

    /// Waits until the client has moved from `node` to another one, and moves it if another one leads.
    async fn moved_from(&self, node: NodeId, cluster: &Cluster, failed: &SortedSet<NodeId>) {
        loop {
            cluster.sleep(LEADER_POLL).await;
            if cluster.now() >= *lock(&self.next_poll) {
                *lock(&self.next_poll) = cluster.now() + LEADER_POLL;
                if let Some((leader, true)) = self.search(cluster, self.candidates(cluster, failed)).await {
                    *self.current() = Some(leader);
                }
            }
            if self.has_moved_from(node, failed) {
                return;
            }
        }
    }

    fn has_moved_from(&self, node: NodeId, failed: &SortedSet<NodeId>) -> bool {
        self.current().is_some_and(|current| current != node && !failed.contains(&current))
    }

    /// Returns the current node, or else finds one that is not among the `failed` ones.
    async fn choose(&self, cluster: &Cluster, failed: &SortedSet<NodeId>) -> Option<NodeId> {
        let candidates = self.candidates(cluster, failed);
        let current = *self.current();
        if let Some(node) = current.filter(|node| candidates.contains(node)) {
            return Some(node);
        }
        let (node, _) = self.search(cluster, candidates).await?;
        *self.current() = Some(node);
        Some(node)
    }
}

/// Prefers the leader, which is known to have a quorum, and then a node that has a replica. Also returns
/// whether the node leads.
async fn most_suitable(cluster: Cluster, candidates: Vec<NodeId>) -> Option<(NodeId, bool)> {
    let cluster = &cluster;
    let mut probes = FuturesUnordered::new();
    for node in candidates {
        probes.push(
            async move { (node, cluster.request(node, StatusRequest {}).timeout(PROBE_TIMEOUT).await) },
        );
    }
    let mut followers = Vec::new();
    while let Some((node, status)) = probes.next().await {
        match status {
            Ok(status) if status.leads => return Some((node, true)),
            Ok(status) => followers.push((status.voters > 0, status.applied, node)),
            Err(_) => {}
        }
    }
    followers.into_iter().max().map(|(_, _, node)| (node, false))
}

impl RemoteStore {
    /// Sends the request that `event` makes from a timeout in milliseconds. `bytes` is its approximate size.
    pub(super) async fn request<E: Event>(
        &self,
        effect: Effect,
        bytes: usize,
        event: impl Fn(u64) -> E,
    ) -> Result<E::Reply, RequestError> {
        self.exchange(effect, bytes, event).await.map_err(for_caller)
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
        replicas: &Replicas,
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
                    result => return result,
                };
                replicas.current().take_if(|current| *current == node);
                if effect == Effect::Write && RemoteStore::may_have_happened(&error) {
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
        *replicas.current() = None; // the exchange cannot move later, so it must not start on a deposed leader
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
