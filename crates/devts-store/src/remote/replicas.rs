//! Chooses the node of the store that a [`RemoteStore`](super::RemoteStore) uses.
//!
//! The client stays with a node until a request fails, is refused or is slow, and then lets the nodes report
//! their status. Neither a refusal nor a delay moves it by itself, because in an overload of the whole store,
//! every node would give it the same reason to leave.

use crate::status::{Status, StatusRequest};
use crate::support::sync::lock;
use devts::traces::untraced;
use devts::{Cluster, NodeId};
use devts_proto::sorted::{SortedMap, SortedSet};
use futures_channel::oneshot;
use futures_util::future::{BoxFuture, Shared, WeakShared};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// How long a node may take to report its status before it is passed over.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a client whose requests are slow or refused looks for a better node.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// A request that succeeds is sluggish if it takes longer than this.
const SLUGGISH: Duration = Duration::from_millis(25);
/// How often sluggish requests cause a review. It is longer, because all requests of a distant client are
/// sluggish.
const SLUGGISH_REVIEW_INTERVAL: Duration = Duration::from_secs(5);

/// What a node has reported. The order of the fields makes the most suitable node the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rating {
    can_serve: bool,
    /// A leader is known to have a quorum, and needs no forwarding.
    leads: bool,
    has_replica: bool,
    applied: u64,
    node: NodeId,
    differs: bool,
}

impl Rating {
    fn of(node: NodeId, status: &Status) -> Rating {
        // An instance stays in the load balancer without a quorum, but its replica reports that problem.
        let can_serve =
            status.replica.as_ref().is_none_or(|replica| replica.can_serve && replica.problem.is_none());
        Rating {
            can_serve,
            leads: status.leads,
            has_replica: status.voters > 0,
            applied: status.applied,
            node,
            differs: status.replica.as_ref().is_some_and(|replica| replica.differs),
        }
    }
}

/// A call of [`rate`].
type Search = BoxFuture<'static, Vec<Rating>>;

/// The nodes of one store.
#[derive(Debug)]
pub(super) struct Replicas {
    pub(super) kind: String,
    current: Mutex<Option<NodeId>>,
    /// When a request last started to look for a better node. One does so on behalf of all.
    last_review: Mutex<Option<Duration>>,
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
            last_review: Mutex::default(),
            searches: Mutex::default(),
            _guest: guest,
        }
    }

    fn current(&self) -> MutexGuard<'_, Option<NodeId>> {
        lock(&self.current)
    }

    /// Returns the current node, or else finds one that is not among the `failed` ones.
    pub(super) async fn choose(&self, cluster: &Cluster, failed: &SortedSet<NodeId>) -> Option<NodeId> {
        let candidates = self.candidates(cluster, failed);
        let current = *self.current();
        if let Some(node) = current.filter(|node| candidates.contains(node)) {
            return Some(node);
        }
        let node = self.search(cluster, candidates).await.into_iter().max()?.node;
        *self.current() = Some(node);
        Some(node)
    }

    /// Clears the current node if it is `node`, so that the next request selects one.
    pub(super) fn leave(&self, node: NodeId) {
        self.current().take_if(|current| *current == node);
    }

    /// Clears the current node, so that the next request selects one.
    pub(super) fn leave_current(&self) {
        *self.current() = None;
    }

    /// Looks for a better node, unless another request has just done so.
    pub(super) async fn review(&self, cluster: &Cluster, failed: &SortedSet<NodeId>) {
        if self.start_review(REVIEW_INTERVAL, cluster.now()) {
            self.move_to_better_node(cluster, failed).await;
        }
    }

    /// Records the start of a review, unless the last one started within `interval`. Returns whether it did.
    fn start_review(&self, interval: Duration, now: Duration) -> bool {
        let mut last_review = lock(&self.last_review);
        let is_due = last_review.is_none_or(|last| now >= last + interval);
        if is_due {
            *last_review = Some(now);
        }
        is_due
    }

    /// Moves the client to a leader that is as suitable as any node, or away from a node that reports that it
    /// cannot serve.
    async fn move_to_better_node(&self, cluster: &Cluster, failed: &SortedSet<NodeId>) {
        let ratings = self.search(cluster, self.candidates(cluster, failed)).await;
        let Some(best) = ratings.iter().max() else { return };
        let mut current = self.current();
        let is_current_unfit =
            ratings.iter().any(|rating| Some(rating.node) == *current && !rating.can_serve);
        // If no node can serve, the client returns to the leader, but only if a follower has responded too.
        // Otherwise it could leave a healthy follower that has merely missed this search.
        let is_better =
            if best.can_serve { best.leads || is_current_unfit } else { best.leads && ratings.len() > 1 };
        if is_better {
            *current = Some(best.node);
        }
    }

    /// Records the time of a request that the node has served. A leader with a slow disk hands over and keeps
    /// serving, so only such times show that the client should follow the leadership.
    pub(super) fn served(self: &Arc<Replicas>, time: Duration, cluster: &Cluster) {
        if time > SLUGGISH && self.start_review(SLUGGISH_REVIEW_INTERVAL, cluster.now()) {
            let replicas = self.clone();
            let client = cluster.clone();
            let review = async move { replicas.move_to_better_node(&client, &SortedSet::new()).await };
            untraced(|| cluster.spawn(review));
        }
    }

    /// Waits until the client has moved from `node` to another one, and reviews its choice meanwhile.
    pub(super) async fn moved_from(&self, node: NodeId, cluster: &Cluster, failed: &SortedSet<NodeId>) {
        loop {
            cluster.sleep(REVIEW_INTERVAL).await;
            self.review(cluster, failed).await;
            if self.has_moved_from(node, failed) {
                return;
            }
        }
    }

    pub(super) fn has_moved_from(&self, node: NodeId, failed: &SortedSet<NodeId>) -> bool {
        self.current().is_some_and(|current| current != node && !failed.contains(&current))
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
        let search = rate(cluster.clone(), candidates.clone()).boxed().shared();
        searches.insert(candidates, search.downgrade().expect("the search has not been polled"));
        search
    }
}

/// Returns `preferred`, unless it is silent or not ready, and one of the `others` is ready.
///
/// Replicas that differ cannot stand in for each other, because the operator has then chosen a state.
pub async fn avoid_sick_replica(cluster: &Cluster, preferred: NodeId, others: Vec<NodeId>) -> NodeId {
    let best = async |nodes| rate(cluster.clone(), nodes).await.into_iter().max();
    if others.is_empty()
        || best(vec![preferred]).await.is_some_and(|rating| rating.can_serve || rating.differs)
    {
        return preferred;
    }
    best(others)
        .await
        .filter(|rating| rating.can_serve && !rating.differs)
        .map_or(preferred, |rating| rating.node)
}

/// Returns the ratings of the nodes that respond. A leader that can serve makes the others irrelevant.
async fn rate(cluster: Cluster, candidates: Vec<NodeId>) -> Vec<Rating> {
    let cluster = &cluster;
    let mut probes = FuturesUnordered::new();
    for node in candidates {
        probes.push(
            async move { (node, cluster.request(node, StatusRequest {}).timeout(PROBE_TIMEOUT).await) },
        );
    }
    let mut ratings = Vec::new();
    while let Some((node, status)) = probes.next().await {
        let Ok(status) = status else { continue };
        let rating = Rating::of(node, &status);
        if rating.leads && rating.can_serve {
            return vec![rating];
        }
        ratings.push(rating);
    }
    ratings
}
