//! Requests that are addressed by kind: to the owner of a key, and to all members.

use super::lazy::Lazy;
use crate::api::cluster::Cluster;
use crate::api::request::RequestError;
use crate::members::member::Member;
use crate::message::event::Event;
use crate::node_core::turn;
use crate::sync::backoff::Backoff;
use devts_proto::NodeId;
use devts_proto::claim::GUEST;
use futures_util::future::join_all;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(50));

/// The output of [`Cluster::request_all`]: each member with its reply or error, in the order of their ids.
pub type Replies<R> = Vec<(Member, Result<R, RequestError>)>;

/// # Requests by key or to all members
impl Cluster {
    /// Sends a request to the member of `kind` that [owns](crate::membership::View::owners) `key`, and waits
    /// for the reply.
    ///
    /// Pass [`Cluster::kind`] to reach the nodes of your own type and name. The caller can also be of another
    /// kind, or a guest.
    ///
    /// Until the [timeout](RequestOwner::timeout), the request is retried while the owner is stopping or has
    /// just left, and while the kind has no ready member. A busy owner is retried for half of that time. Each
    /// attempt goes to the owner in the current view. The handler runs at most once, unless you declare the
    /// request [`idempotent`](RequestOwner::idempotent). A caller of that kind does not wait for a ready
    /// member: it handles the request itself while there is none, as right after it has founded the cluster.
    ///
    /// While views differ, two callers can reach different owners for one key. Use a lease if there must
    /// never be two.
    ///
    /// # Errors
    ///
    /// Fails like [`Cluster::request`]. [`RequestError::may_have_run`] covers all attempts.
    ///
    /// * [`RequestError::NoMemberOfKind`] if the kind still has no ready member at the timeout.
    /// * [`RequestError::Deadlock`] for any key if a turn awaits a request to its own kind, because the node
    ///   may be the owner itself. Pass the future to [`Context::then`](crate::Context::then) instead.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the handler may still run.
    ///
    /// # Examples
    ///
    /// ```
    /// # use serde::{Deserialize, Serialize};
    /// #[derive(Clone, Serialize, Deserialize, devts::Event)]
    /// #[event("rooms.enter", reply = u32)]
    /// struct Enter(String);
    ///
    /// async fn enter(node: &devts::Cluster, room: &str) -> devts::Result<u32> {
    ///     Ok(node.request_owner("rooms", room, Enter(room.into())).await?)
    /// }
    /// ```
    pub fn request_owner<E: Event + Clone>(
        &self,
        kind: &str,
        key: impl AsRef<[u8]>,
        event: E,
    ) -> RequestOwner<E> {
        let route =
            Route { target: Target::new(self, kind), key: key.as_ref().to_vec(), is_idempotent: false };
        RequestOwner(Lazy::new(route, event))
    }

    /// Sends a request to every member of `kind` in the current view, in parallel, and waits until each has
    /// replied or failed.
    ///
    /// That includes this node if it is of that kind, and members that are still joining, which reply once
    /// they have their state. Nothing is retried, so each handler runs at most once.
    ///
    /// # Errors
    ///
    /// Returns [`RequestError::NoMemberOfKind`] instead of an empty list, which would look like success. Each
    /// entry of the list can have any error of [`Cluster::request`]. A turn must not await its own node, so
    /// pass the future to [`Context::then`](crate::Context::then).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the handlers may still run.
    ///
    /// # Examples
    ///
    /// ```
    /// # use serde::{Deserialize, Serialize};
    /// #[derive(Clone, Serialize, Deserialize, devts::Event)]
    /// #[event("rooms.count", reply = u64)]
    /// struct CountRooms;
    ///
    /// async fn rooms(node: &devts::Cluster) -> devts::Result<u64> {
    ///     let mut total = 0;
    ///     for (_member, reply) in node.request_all("rooms", CountRooms).await? {
    ///         total += reply?;
    ///     }
    ///     Ok(total)
    /// }
    /// ```
    pub fn request_all<E: Event + Clone>(&self, kind: &str, event: E) -> RequestAll<E> {
        RequestAll(Lazy::new(Target::new(self, kind), event))
    }
}

/// The future returned by [`Cluster::request_owner`]. It does not borrow the node.
#[must_use = "the request is not sent until this is awaited"]
pub struct RequestOwner<E: Event>(Lazy<Route, E, E::Reply>);

impl<E: Event> RequestOwner<E> {
    /// Sets the timeout for all attempts together. The default is `Config::request_timeout`.
    pub fn timeout(mut self, timeout: Duration) -> RequestOwner<E> {
        self.0.settings.target.timeout = timeout;
        self
    }

    /// Also retries if the owner fails, leaves or restarts while the request is in flight. The handler may
    /// then run more than once, on different members.
    ///
    /// Without this, a request that crosses the departure of its owner fails with [`RequestError::PeerDown`],
    /// even if the owner has stopped gracefully.
    pub fn idempotent(mut self) -> RequestOwner<E> {
        self.0.settings.is_idempotent = true;
        self
    }
}

impl<E: Event + Clone> Future for RequestOwner<E> {
    type Output = Result<E::Reply, RequestError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll(cx, |route, event| Box::pin(route.request(event)))
    }
}

impl<E: Event> fmt::Debug for RequestOwner<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RequestOwner {{ {} to {} }}", E::NAME, self.0.settings.target.kind)
    }
}

/// The future returned by [`Cluster::request_all`]. It does not borrow the node.
#[must_use = "the requests are not sent until this is awaited"]
pub struct RequestAll<E: Event>(Lazy<Target, E, Replies<E::Reply>>);

impl<E: Event> RequestAll<E> {
    /// Sets how long each member may take to reply. The default is `Config::request_timeout`.
    pub fn timeout(mut self, timeout: Duration) -> RequestAll<E> {
        self.0.settings.timeout = timeout;
        self
    }
}

impl<E: Event + Clone> Future for RequestAll<E> {
    type Output = Result<Replies<E::Reply>, RequestError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll(cx, |target, event| Box::pin(target.request_all(event)))
    }
}

impl<E: Event> fmt::Debug for RequestAll<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RequestAll {{ {} to {} }}", E::NAME, self.0.settings.kind)
    }
}

/// The members of one kind, as a node sees them.
#[derive(Clone)]
struct Target {
    cluster: Cluster,
    kind: String,
    timeout: Duration,
}

impl Target {
    fn new(cluster: &Cluster, kind: &str) -> Target {
        Target {
            cluster: cluster.clone(),
            kind: kind.to_owned(),
            timeout: cluster.core.config.request_timeout,
        }
    }

    /// Guests all have the same kind, but are not replicas of each other.
    fn is_own_kind(&self) -> bool {
        self.kind == self.cluster.kind() && self.kind != GUEST
    }

    fn no_member(&self) -> RequestError {
        match self.cluster.core.is_stopping() {
            true => RequestError::Stopped,
            false => RequestError::NoMemberOfKind { kind: self.kind.clone() },
        }
    }

    async fn request_all<E: Event + Clone>(self, event: E) -> Result<Replies<E::Reply>, RequestError> {
        let view = self.cluster.view();
        let members: Vec<Member> = view.iter().filter(|member| member.kind == self.kind).cloned().collect();
        if members.is_empty() {
            return Err(self.no_member());
        }
        let request = |member: &Member| self.cluster.request(member.id, event.clone()).timeout(self.timeout);
        let requests: Vec<_> = members.iter().map(request).collect();
        Ok(members.into_iter().zip(join_all(requests).await).collect())
    }
}

/// The way to the owner of one key.
#[derive(Clone)]
struct Route {
    target: Target,
    key: Vec<u8>,
    is_idempotent: bool,
}

impl Route {
    /// Each attempt goes to the first owner in the current view. Falling back to the second owner would let
    /// an overloaded owner split the state of its keys.
    async fn request<E: Event + Clone>(self, event: E) -> Result<E::Reply, RequestError> {
        let Target { cluster, timeout, .. } = &self.target;
        // Otherwise the mistake would show only for the keys that this node owns.
        if self.target.is_own_kind() && turn::blocks_node(&cluster.core) {
            return Err(RequestError::Deadlock { to: cluster.id(), name: E::NAME });
        }
        let started = cluster.now();
        let mut remaining = *timeout;
        let mut backoff = BACKOFF;
        // The error of an earlier attempt whose handler may have run.
        let mut uncertain = None;
        loop {
            let event = event.clone();
            let error = match self.owner() {
                Some(owner) => match cluster.request(owner, event).timeout(remaining).await {
                    Ok(reply) => return Ok(reply),
                    Err(error) => error,
                },
                None => self.target.no_member(),
            };
            let delay = backoff.next_delay();
            remaining = timeout.saturating_sub(cluster.now().saturating_sub(started) + delay);
            if remaining.is_zero() || !self.should_retry(&error, remaining) {
                return Err(uncertain.filter(|_| !error.may_have_run()).unwrap_or(error));
            }
            if error.may_have_run() {
                uncertain = Some(error);
            }
            cluster.sleep(delay).await;
        }
    }

    fn owner(&self) -> Option<NodeId> {
        let Target { cluster, kind, .. } = &self.target;
        let owner = cluster.view().owners(kind, &self.key).next().map(|owner| owner.id);
        // A node that has just joined may not be ready in its own view yet.
        owner.or_else(|| self.target.is_own_kind().then(|| cluster.id()))
    }

    fn should_retry(&self, error: &RequestError, remaining: Duration) -> bool {
        use RequestError::{Busy, NoMemberOfKind, NotMember, PeerDown, PeerRestarted};
        match error {
            // A later attempt would probably time out in the owner's queue, and leave the outcome open.
            Busy { to } => remaining >= self.target.timeout / 2 || is_leaving(&self.target.cluster, *to),
            NotMember { .. } | NoMemberOfKind { .. } => true,
            PeerDown { .. } | PeerRestarted { .. } => self.is_idempotent,
            _ => false,
        }
    }
}

/// Returns whether a node is stopping or gone. Its `Busy` then says nothing about its load.
pub fn is_leaving(cluster: &Cluster, node: NodeId) -> bool {
    cluster.view().member(node).is_none_or(|member| cluster.core.picks.is_stopping(member.life()))
}
