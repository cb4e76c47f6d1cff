//! Takes an operation to the owner of its bucket, also during a hand-over. This runs in the caller's task.

use super::events::{Apply, Check, Operation, Outcome, Verdict};
use devts::__private::is_leaving;
use devts::errors::RequestError;
use devts::membership::GUEST;
use devts::toolkit::Backoff;
use devts::{Cluster, NodeId};
use devts_store::__private::sync::lock;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const BACKOFF: Backoff = Backoff::new(Duration::ZERO, Duration::from_millis(50));

/// The hubs that are in the view but not in the local hub's roster. Callers skip them to save a redirect.
#[derive(Clone, Debug, Default)]
pub(super) struct Bypassed(Arc<Mutex<Vec<NodeId>>>);

impl Bypassed {
    pub(super) fn set(&self, hubs: Vec<NodeId>) {
        *lock(&self.0) = hubs;
    }

    /// Returns the likely owner. Only a guest can find none, because a hub is a candidate itself.
    pub(super) fn owner(&self, cluster: &Cluster, kind: &str, bucket: &Check) -> Option<NodeId> {
        let bypassed = lock(&self.0).clone();
        let view = cluster.view();
        let mut hubs = view.owners(kind, bucket.placement()).map(|hub| hub.id);
        let owner = hubs.find(|hub| !bypassed.contains(hub));
        // A hub that has just joined may not be ready in its own view yet.
        owner.or_else(|| (cluster.kind() != GUEST).then(|| cluster.id()))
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

pub(super) fn is_overload(error: &RequestError, cluster: &Cluster) -> bool {
    matches!(error, RequestError::Busy { to } if !is_leaving(cluster, *to))
}

pub(super) struct Route {
    pub(super) cluster: Cluster,
    /// The kind of the hubs that own the keys.
    pub(super) kind: String,
    pub(super) bypassed: Bypassed,
    pub(super) bucket: Check,
    pub(super) operation: Operation,
    pub(super) timeout: Duration,
}

impl Route {
    /// Sends the operation until a hub decides, or until the timeout has passed since `started`.
    ///
    /// A retry after the owner's departure does not apply the operation twice. A stopping hub responds to all
    /// that it has applied before it leaves, and what a failed hub has applied is lost with it.
    pub(super) async fn send(self, started: Duration) -> Result<Verdict, RequestError> {
        use RequestError::{Busy, NoMemberOfKind};
        let elapsed = || self.cluster.now().saturating_sub(started);
        let owner = || self.bypassed.owner(&self.cluster, &self.kind, &self.bucket);
        let mut backoff = BACKOFF;
        let mut redirect = None;
        loop {
            let error = match redirect.take().or_else(owner) {
                Some(hub) => match self.request(hub, elapsed()).await {
                    Ok(Outcome::Decided(verdict)) => return Ok(verdict),
                    Ok(Outcome::Redirected(owner)) => {
                        redirect = Some(owner);
                        Busy { to: hub }
                    }
                    // A later attempt would probably time out in the owner's queue.
                    Err(error) if elapsed() > self.timeout / 2 && is_overload(&error, &self.cluster) => {
                        return Err(error);
                    }
                    Err(error) => error,
                },
                None if self.cluster.is_stopping() => RequestError::Stopped,
                None => NoMemberOfKind { kind: self.kind.clone() },
            };
            let delay = backoff.next_delay();
            if !is_transient(&error) || elapsed() + delay >= self.timeout {
                return Err(error);
            }
            self.cluster.sleep(delay).await;
        }
    }

    async fn request(&self, hub: NodeId, elapsed: Duration) -> Result<Outcome, RequestError> {
        // By default this outlasts the 500 ms in which two hubs that join at once may have no link. The last
        // quarter is for the round trip.
        let max_wait = (self.timeout / 4 * 3).saturating_sub(elapsed);
        let apply = Apply { bucket: self.bucket.clone(), operation: self.operation, max_wait };
        self.cluster.request(hub, apply).timeout(self.timeout.saturating_sub(elapsed)).await
    }
}
