//! [`PartHandle`], through which a part reaches its peers and its own later turns. It hides the type of the
//! node and the name of the part, so that neither appears in the part's type.

use super::pacing::PeerBacklogs;
use super::prefixed::{PartName, Prefixed};
use crate::api::cluster::Cluster;
use crate::api::emit::Unsent;
use crate::api::handle::{NodeHandle, TurnError};
use crate::api::request::RequestError;
use crate::api::send::{SendError, send_now};
use crate::members::member::Member;
use crate::message::event::Event;
use crate::sync::lock;
use crate::toolkit::warn_throttled;
use devts_proto::claim::GUEST;
use devts_proto::{Life, NodeId};
use futures_util::future::BoxFuture;
use std::any::Any;
use std::fmt;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub(super) const LOG_TARGET: &str = "devts::parts";

type Job<P> = Box<dyn FnOnce(&mut P) + Send>;
type QueuedJob = Pin<Box<dyn Future<Output = Result<(), TurnError>> + Send + Sync>>;
type Requested<'a, E> = BoxFuture<'a, Result<<E as Event>::Reply, RequestError>>;

/// A [`Route`] for each event of a part.
pub(super) type Routes = Vec<Box<dyn Any + Send + Sync>>;

/// Sends events of type `E` under the name of one part.
pub(super) struct Route<E: Event> {
    send: fn(&Cluster, NodeId, E) -> Result<(), SendError<E>>,
    request: fn(&Cluster, NodeId, E, Duration) -> Requested<'_, E>,
}

impl<E: Event> Route<E> {
    pub(super) fn new<Name: PartName>() -> Route<E> {
        Route {
            send: |cluster, to, event| {
                send_now(&cluster.core, to, Prefixed::<Name, E>::new(event)).map_err(without_prefix)
            },
            request: |cluster, to, event, timeout| {
                Box::pin(cluster.request(to, Prefixed::<Name, E>::new(event)).timeout(timeout).into_future())
            },
        }
    }
}

fn without_prefix<Name, E>(error: SendError<Prefixed<Name, E>>) -> SendError<E> {
    let inner = |unsent: Unsent<Prefixed<Name, E>>| Unsent::new(unsent.into_inner().event);
    match error {
        SendError::Full { to, event } => SendError::Full { to, event: inner(event) },
        SendError::NotMember { to, event } => SendError::NotMember { to, event: inner(event) },
        SendError::TooLarge { len, max, event } => SendError::TooLarge { len, max, event: inner(event) },
        SendError::Encode { source, event } => SendError::Encode { source, event: inner(event) },
        SendError::Name { name, event } => SendError::Name { name, event: inner(event) },
        SendError::Stopped(event) => SendError::Stopped(inner(event)),
        SendError::Undeliverable { to, why } => SendError::Undeliverable { to, why },
        SendError::Unacknowledged { to } => SendError::Unacknowledged { to },
    }
}

/// What all handles of one part share.
pub(super) struct Registration {
    pub(super) name: &'static str,
    /// The kind of the node's type.
    pub(super) node_kind: &'static str,
    pub(super) routes: Routes,
    pub(super) backlogs: PeerBacklogs,
}

/// The handle of a [`Part`](super::Part) `P`. It dereferences to the node's [`Cluster`], and is cheap to
/// clone.
///
/// A part's *peers* are the other members of its node's kind.
pub struct PartHandle<P> {
    cluster: Cluster,
    life: Life,
    registration: Arc<Registration>,
    queue: Arc<dyn Fn(Job<P>) -> QueuedJob + Send + Sync>,
}

impl<P: 'static> PartHandle<P> {
    pub(super) fn new<N: Send + 'static>(
        node: NodeHandle<N>,
        life: Life,
        field: fn(&mut N) -> &mut P,
        registration: Arc<Registration>,
    ) -> PartHandle<P> {
        let cluster = Cluster::clone(&node);
        let queue = move |job: Job<P>| -> QueuedJob { Box::pin(node.with(move |node, _| job(field(node)))) };
        PartHandle { cluster, life, registration, queue: Arc::new(queue) }
    }

    /// Returns a handle whose [`with`](PartHandle::with) reaches one field of the part.
    pub(super) fn map<F: 'static>(&self, field: fn(&mut P) -> &mut F) -> PartHandle<F> {
        let PartHandle { cluster, life, registration, queue } = self.clone();
        let queue = move |job: Job<F>| queue(Box::new(move |part| job(field(part))));
        PartHandle { cluster, life, registration, queue: Arc::new(queue) }
    }

    /// Returns the name under which the part is registered.
    pub fn name(&self) -> &'static str {
        self.registration.name
    }

    /// Returns the process that the part runs in.
    pub fn life(&self) -> Life {
        self.life
    }

    /// Returns whether `life` is a peer in the current view. A peer's last events can be handled after it has
    /// departed.
    pub fn is_peer(&self, life: Life) -> bool {
        self.view().member(life.node).is_some_and(|member| member.life() == life && self.has_peer(member))
    }

    pub(super) fn has_peer(&self, member: &Member) -> bool {
        member.kind == self.peer_kind() && member.id != self.id()
    }

    /// Returns the kind of the part's peers. A guest is a client of the unnamed nodes of its type.
    pub(super) fn peer_kind(&self) -> &str {
        if self.kind() == GUEST { self.registration.node_kind } else { self.kind() }
    }

    /// Sends an event to this part on one member, without waiting.
    ///
    /// # Errors
    ///
    /// The same as [`Context::send`](crate::Context::send).
    ///
    /// # Panics
    ///
    /// Panics if the part has not registered a handler for `E`.
    pub fn send<E: Event>(&self, to: NodeId, event: E) -> Result<(), SendError<E>> {
        (self.route().send)(self, to, event)
    }

    /// Sends an event to this part on every peer, including those that are still joining.
    ///
    /// A peer whose buffer is full does not get the event, which is logged, and delays no other peer. Number
    /// the events if receivers have to detect that.
    ///
    /// # Panics
    ///
    /// Panics if the part has not registered a handler for `E`.
    pub fn send_to_peers<E: Event + Clone>(&self, event: E) {
        self.for_each_peer(|peer| self.prepare_send(peer.node, event.clone())(self));
    }

    pub(super) fn for_each_peer(&self, visit: impl FnMut(Life)) {
        self.view().iter().filter(|member| self.has_peer(member)).map(Member::life).for_each(visit);
    }

    /// Returns a closure that sends an event to one peer, and logs a failure. It does not keep the node
    /// alive.
    pub(super) fn prepare_send<E: Event>(
        &self,
        to: NodeId,
        event: E,
    ) -> impl FnOnce(&Cluster) + Send + use<P, E> {
        let send = self.route().send;
        let part = self.name();
        move |cluster| match send(cluster, to, event) {
            // One of the two members has just departed, and the `peer` hook deals with that.
            Ok(()) | Err(SendError::NotMember { .. } | SendError::Stopped(_)) => {}
            Err(error) => warn_unsent::<E>(cluster, part, to, error),
        }
    }

    pub(super) fn backlogs(&self) -> &PeerBacklogs {
        &self.registration.backlogs
    }

    /// Sends a request to this part on one member, and waits up to `timeout` for the reply.
    ///
    /// # Errors
    ///
    /// The same as [`Cluster::request`].
    ///
    /// # Panics
    ///
    /// Panics if the part has not registered a handler for `E`.
    pub async fn request<E: Event>(
        &self,
        to: NodeId,
        event: E,
        timeout: Duration,
    ) -> Result<E::Reply, RequestError> {
        (self.route().request)(self, to, event, timeout).await
    }

    /// Runs a closure with exclusive access to the part, in a turn of its node.
    ///
    /// # Errors
    ///
    /// The same as [`NodeHandle::with`], whose cancel safety also applies.
    pub fn with<R, F>(&self, turn: F) -> impl Future<Output = Result<R, TurnError>> + Send + use<P, R, F>
    where
        R: Send + 'static,
        F: FnOnce(&mut P) -> R + Send + 'static,
    {
        let returned = Arc::new(Mutex::new(None));
        let value = returned.clone();
        let queued = (self.queue)(Box::new(move |part| {
            let output = turn(part);
            *lock(&value) = Some(output);
        }));
        async move {
            queued.await?;
            Ok(lock(&returned).take().expect("the turn has completed"))
        }
    }

    fn route<E: Event>(&self) -> &Route<E> {
        self.registration.routes.iter().find_map(|route| route.downcast_ref()).unwrap_or_else(|| {
            panic!("part `{}` cannot send `{}`: register a handler in `Part::events`", self.name(), E::NAME)
        })
    }
}

pub(super) fn warn_unsent<E: Event>(cluster: &Cluster, part: &str, to: NodeId, reason: impl fmt::Display) {
    let name = format!("{part}.{}", E::NAME);
    let text = format!("cannot send `{name}` to node {to}, which will miss it: {reason}");
    warn_throttled(cluster, LOG_TARGET, &name, text);
}

impl<P> Clone for PartHandle<P> {
    fn clone(&self) -> PartHandle<P> {
        PartHandle {
            cluster: self.cluster.clone(),
            life: self.life,
            registration: self.registration.clone(),
            queue: self.queue.clone(),
        }
    }
}

impl<P> Deref for PartHandle<P> {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl<P> fmt::Debug for PartHandle<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "part `{}` of {:?}", self.registration.name, self.cluster)
    }
}
