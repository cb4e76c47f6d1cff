//! Takes an operation to the owner of its bucket, also during a hand-over and beside hubs of the last
//! release. This runs in the caller's task.

use super::events::{Apply, Check, Fetch, Operation, Outcome, Progress, Verdict};
use super::state::lock;
use devts::errors::RequestError;
use devts::membership::{GUEST, Life};
use devts::toolkit::{Backoff, extension};
use devts::{Cluster, NodeId};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(Duration::ZERO, Duration::from_millis(50));

/// The hubs that are in the view but not in the local hub's roster. Callers skip them to save a redirect.
#[derive(Default)]
pub(super) struct Bypassed(Mutex<Vec<NodeId>>);

impl Bypassed {
    pub(super) fn set(&self, hubs: Vec<NodeId>) {
        *lock(&self.0) = hubs;
    }

    fn get(&self) -> Vec<NodeId> {
        lock(&self.0).clone()
    }
}

/// The hubs that a guest has found to run the last release. It has no roster that could bypass them.
#[derive(Default)]
struct LastRelease(Mutex<BTreeSet<Life>>);

impl LastRelease {
    fn insert(&self, hub: NodeId, cluster: &Cluster) {
        let life = cluster.view().member(hub).map(|hub| hub.life());
        lock(&self.0).extend(life);
    }

    /// Forgets the processes that have left the view, and returns the rest.
    fn get(&self, cluster: &Cluster) -> Vec<NodeId> {
        let view = cluster.view();
        let mut lives = lock(&self.0);
        lives.retain(|life| view.member(life.node).is_some_and(|hub| hub.life() == *life));
        lives.iter().map(|life| life.node).collect()
    }
}

/// Returns whether an operation is sent again after this error. [`Route::send`] explains why that is safe.
pub(super) fn is_transient(error: &RequestError) -> bool {
    use RequestError::{Busy, NoMemberOfKind, NotMember, PeerDown, PeerRestarted};
    matches!(
        error,
        Busy { .. } | NotMember { .. } | NoMemberOfKind { .. } | PeerDown { .. } | PeerRestarted { .. }
    )
}

pub(crate) struct Route {
    pub(crate) cluster: Cluster,
    /// The kind of the hubs that own the keys.
    pub(crate) kind: String,
    pub(crate) bucket: Check,
    pub(crate) operation: Operation,
    pub(crate) timeout: Duration,
}

impl Route {
    /// Sends the operation until a hub decides, or until the timeout has passed since `started`.
    ///
    /// A retry after the owner's departure does not apply the operation twice. A stopping hub responds to all
    /// that it has applied before it leaves, and what a failed hub has applied is lost with it.
    pub(crate) async fn send(self, started: Duration) -> Result<Verdict, RequestError> {
        use RequestError::{Busy, NoHandler, NoMemberOfKind};
        let elapsed = || self.cluster.now().saturating_sub(started);
        let mut backoff = BACKOFF;
        let mut redirect = None;
        let mut last_release = self.known_last_release();
        loop {
            let error = match redirect.take().or_else(|| self.owner(&last_release)) {
                Some(hub) => match self.request(hub, elapsed()).await {
                    Ok(Outcome::Decided(verdict)) => return Ok(verdict),
                    Ok(Outcome::Redirected(owner)) => {
                        redirect = Some(owner);
                        Busy { to: hub }
                    }
                    Err(NoHandler { .. }) if !last_release.contains(&hub) => {
                        last_release.push(hub);
                        if self.cluster.kind() == GUEST {
                            self.survey(hub, self.timeout.saturating_sub(elapsed()) / 2).await;
                            last_release.extend(self.known_last_release());
                        }
                        continue;
                    }
                    // The hub that has redirected here will soon find out too.
                    Err(NoHandler { .. }) => Busy { to: hub },
                    Err(error) => error,
                },
                None => match last_release.first() {
                    Some(hub) => return self.send_to_last_release(*hub, elapsed()).await,
                    None if self.cluster.is_stopping() => RequestError::Stopped,
                    None => NoMemberOfKind { kind: self.kind.clone() },
                },
            };
            let delay = backoff.next_delay();
            if !is_transient(&error) || elapsed() + delay >= self.timeout {
                return Err(error);
            }
            self.cluster.sleep(delay).await;
        }
    }

    fn known_last_release(&self) -> Vec<NodeId> {
        extension::<LastRelease>(&self.cluster).get(&self.cluster)
    }

    /// Remembers that `found` runs the last release, and tests all other hubs in one round trip, with a fetch
    /// that has no effect.
    async fn survey(&self, found: NodeId, timeout: Duration) {
        let remember = |hub| extension::<LastRelease>(&self.cluster).insert(hub, &self.cluster);
        remember(found);
        let known = self.known_last_release();
        let hubs: Vec<NodeId> =
            self.cluster.view().owners(&self.kind, self.bucket.placement()).map(|hub| hub.id).collect();
        let queries = hubs.into_iter().filter(|hub| !known.contains(hub)).map(|hub| async move {
            let fetch = Fetch { progress: Progress::default(), ids: Vec::new() };
            if let Err(RequestError::NoHandler { .. }) =
                self.cluster.request(hub, fetch).timeout(timeout).await
            {
                remember(hub);
            }
        });
        join_all(queries).await;
    }

    /// Returns the likely owner. Only a guest can find none, because a hub is a candidate itself.
    fn owner(&self, last_release: &[NodeId]) -> Option<NodeId> {
        let bypassed = extension::<Bypassed>(&self.cluster).get();
        let view = self.cluster.view();
        let mut hubs = view.owners(&self.kind, self.bucket.placement()).map(|hub| hub.id);
        let owner = hubs.find(|hub| !bypassed.contains(hub) && !last_release.contains(hub));
        // A hub that has just joined may not be ready in its own view yet.
        owner.or_else(|| (self.cluster.kind() != GUEST).then(|| self.cluster.id()))
    }

    async fn request(&self, hub: NodeId, elapsed: Duration) -> Result<Outcome, RequestError> {
        // By default this outlasts the 500 ms in which two hubs that join at once may have no link. The last
        // quarter is for the round trip.
        let max_wait = (self.timeout / 4 * 3).saturating_sub(elapsed);
        let apply = Apply { bucket: self.bucket.clone(), operation: self.operation, max_wait };
        self.cluster.request(hub, apply).timeout(self.timeout.saturating_sub(elapsed)).await
    }

    /// Serves a guest of a cluster in which every hub runs the last release.
    async fn send_to_last_release(&self, hub: NodeId, elapsed: Duration) -> Result<Verdict, RequestError> {
        if self.operation != Operation::Take(1) {
            return Err(RequestError::NoHandler { to: hub, name: <Apply as devts::Event>::NAME });
        }
        let request = self.cluster.request_owner(&self.kind, self.bucket.placement(), self.bucket.clone());
        request.timeout(self.timeout.saturating_sub(elapsed)).idempotent().await
    }
}
