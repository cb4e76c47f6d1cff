//! [`Cluster`], the part of a node's API that does not depend on the node's type.

use crate::api::channel::Open;
use crate::api::emit::Emit;
use crate::api::request::Request;
use crate::api::send::SendEvent;
use crate::api::task::Task;
use crate::config::Config;
use crate::message::event::Event;
use crate::node_core::Core;
use devts_proto::NodeId;
use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// A node's view of, and connection to, its cluster.
///
/// [`NodeHandle`](crate::NodeHandle) and [`Context`](crate::Context) both dereference to `Cluster`, so its
/// methods can be called on either. Cloning is cheap.
///
/// | To | Start with |
/// |---|---|
/// | [send events](#sending-events) | [`emit`](Cluster::emit), [`send`](Cluster::send), [`request`](Cluster::request), [`open`](Cluster::open) |
/// | [receive events in a task](#subscribing-to-events) | [`follow`](Cluster::follow) |
/// | [find other nodes](#members) | [`view`](Cluster::view), [`pick_node`](Cluster::pick_node) |
/// | [send a request by key](#requests-by-key-or-to-all-members), or [to a quorum](#requests-to-a-quorum) | [`request_owner`](Cluster::request_owner), [`request_quorum`](Cluster::request_quorum) |
/// | [run tasks](#tasks-and-time) on any runtime | [`spawn`](Cluster::spawn), [`sleep`](Cluster::sleep), [`with_timeout`](Cluster::with_timeout) |
/// | [leave the load balancer](#readiness) for a while | [`mark_not_ready`](Cluster::mark_not_ready) |
/// | [finish work before a stop](#stopping) | [`start_work`](Cluster::start_work) |
/// | [publish metrics, or find a problem](#diagnostics-and-metrics) | [`set_gauge`](Cluster::set_gauge), [`stats`](Cluster::stats), [`why`](Cluster::why) |
///
/// # Examples
///
/// ```
/// # struct Quiet;
/// # #[devts::node("quiet")] impl devts::Node for Quiet {}
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let process = devts::Process::new(());
/// let node = process.join(Quiet).await?;
/// let other = devts::Process::new(node.address()).join(Quiet).must_join().await?;
/// let found = other.find_node(|member| member.id != other.id()).expect("the first node");
/// assert_eq!((node.joined_through(), other.joined_through()), (None, Some(found.id)));
/// println!("{}", node.stats().await?);
/// # other.stop().await?; Ok(node.stop().await?) }) }
/// ```
#[derive(Clone)]
pub struct Cluster {
    pub(crate) core: Arc<Core>,
}

/// # Sending events
impl Cluster {
    /// Broadcasts an event to all other nodes.
    ///
    /// Each node receives the event exactly once, in the order in which this node emitted it. This holds
    /// across reconnects and healed partitions, as long as some live node still has the event in its event
    /// history.
    ///
    /// `Ok` means that the event was accepted for delivery, not that it was delivered. With
    /// [`Builder::data`](crate::Builder::data), the call also waits until the event is persisted, unless it
    /// is made from a handler, hook or closure of the node. If the outgoing buffer is full, the call waits
    /// for capacity.
    ///
    /// Nodes that join later see the event only through the snapshot that they restore. A stateful node must
    /// therefore apply its own events too: either with [`Emit::include_self`], or by changing its state in
    /// the same handler or closure that emits the event. A node without a `restore` method only sees events
    /// emitted after it joined.
    ///
    /// # Errors
    ///
    /// Every [`EmitError`](crate::errors::EmitError) gives the event back.
    ///
    /// * `TooLarge`, `Encode` or `Name` if the event exceeds the size limit, cannot be serialized, or has an
    ///   invalid wire name.
    /// * `Full` if the outgoing buffer is full and the caller is a handler, hook or closure, which must not
    ///   wait.
    /// * `StorageFull` if the node persists its state and the disk is full.
    /// * `Stopped` if the node is stopping.
    /// * `Unacknowledged` if the node stopped before it could confirm that the event was persisted. This is
    ///   the only error after which the event may still be delivered.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before it completes, the event is not emitted, and is dropped with it. The
    /// exception is a node with `Builder::data`, where the future may have been waiting only for the fsync,
    /// so the event may be delivered anyway.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[derive(serde::Serialize, serde::Deserialize, devts::Event)]
    /// # #[event("tick")]
    /// # struct Tick(u32);
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let node = devts::join((), Quiet).await?;
    /// node.emit(Tick(1)).await?;
    /// node.emit(Tick(2)).include_self().await?;
    /// # Ok(node.stop().await?) }) }
    /// ```
    #[inline]
    pub fn emit<E: Event>(&self, event: E) -> Emit<'_, E> {
        Emit::new(&self.core, event)
    }

    /// Sends an event to one node, with at-most-once delivery.
    ///
    /// Sends, requests and channel openings to the same node arrive in order. If the outgoing buffer is full,
    /// the call waits for capacity.
    ///
    /// `Ok` means that the event was accepted for delivery. If delivery fails later, this node's
    /// [`rejected`](crate::Node::rejected) hook is called. To wait for the peer's acknowledgement, use
    /// [`SendEvent::delivered`].
    ///
    /// # Errors
    ///
    /// Returns a [`SendError`](crate::errors::SendError). In all of these cases the event was not sent, and
    /// the error gives it back:
    ///
    /// * `NotMember` if no live member has the id `to`.
    /// * `TooLarge`, `Encode` or `Name` if the event exceeds the size limit, cannot be serialized, or has an
    ///   invalid wire name.
    /// * `Full` if the outgoing buffer is full and the caller is a handler, hook or closure, which must not
    ///   wait.
    /// * `Stopped` if the node is stopping.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before it completes, the event is not sent, and is dropped with it.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[derive(serde::Serialize, serde::Deserialize, devts::Event)]
    /// # #[event("note")]
    /// # struct Note(String);
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet { #[on] fn note(&mut self, _: Note) {} }
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Quiet).await?;
    /// let other = devts::Process::new(node.address()).join(Quiet).must_join().await?;
    /// other.send(node.id(), Note("accepted".into())).await?;
    /// other.send(node.id(), Note("there".into())).delivered().await?;
    /// # other.stop().await?; Ok(node.stop().await?) }) }
    /// ```
    #[inline]
    pub fn send<E: Event>(&self, to: NodeId, event: E) -> SendEvent<'_, E> {
        SendEvent::new(&self.core, to, event)
    }

    /// Sends a request to one node and waits for the reply.
    ///
    /// The handler runs at most once: devts never retries a request. The default timeout is 5 s, and
    /// [`Request::timeout`] overrides it.
    ///
    /// While a handler awaits a request, its node runs no other handler. Use
    /// [`Context::then`](crate::Context::then) to wait for the reply without blocking the node.
    ///
    /// # Errors
    ///
    /// Returns a [`RequestError`](crate::errors::RequestError). Before you retry a request that is not
    /// idempotent, check [`may_have_run`](crate::errors::RequestError::may_have_run). The most common errors
    /// are:
    ///
    /// * `Remote` if the handler returned an error.
    /// * `Timeout`, `PeerDown` or `PeerRestarted` if no reply arrived. The handler may have run.
    /// * `NotMember`, `Unreachable`, `Busy` or `NoHandler` if the request did not reach a handler.
    /// * `Deadlock` if a handler sends a request to its own node, or handlers on several nodes wait for each
    ///   other.
    ///
    /// # Cancel safety
    ///
    /// This method is not cancel safe. Once the future has been polled, the handler may run even if the
    /// future is dropped, and its reply is then discarded. Dropping the future frees the request's slot at
    /// the peer, which skips the request if it is waiting behind other work.
    ///
    /// # Examples
    ///
    /// ```
    /// # use devts::{Event, Node, Result};
    /// # use serde::{Deserialize, Serialize};
    /// # use std::time::Duration;
    /// #[derive(Serialize, Deserialize, Event)]
    /// #[event("sum", reply = u32)]
    /// struct Sum(u32, u32);
    ///
    /// struct Adder;
    ///
    /// #[devts::node("adder")]
    /// impl Node for Adder {
    ///     #[on] fn sum(&mut self, Sum(a, b): Sum) -> u32 { a + b }
    /// }
    /// # fn main() -> Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Adder).await?;
    /// let other = devts::Process::new(node.address()).join(Adder).must_join().await?;
    /// let sum = other.request(node.id(), Sum(20, 22)).timeout(Duration::from_secs(1)).await?;
    /// assert_eq!(sum, 42);
    /// # other.stop().await?; Ok(node.stop().await?) }) }
    /// ```
    #[inline]
    pub fn request<E: Event>(&self, to: NodeId, event: E) -> Request<'_, E> {
        Request::new(&self.core, to, event)
    }

    /// Opens a bidirectional channel to another node. This end sends `Up` and receives `Down`.
    ///
    /// The event is delivered to the peer's handler, in order with sends and requests. The handler obtains
    /// the other end with [`Context::accept`](crate::Context::accept). `to` may be this node itself.
    ///
    /// # Errors
    ///
    /// Fails for the same reasons as [`Cluster::send`]. The call does not wait for the peer, so the error of
    /// its handler, or a handler that does not accept the channel, is reported by a later
    /// [`send`](crate::Channel::send) or [`recv`](crate::Channel::recv).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before it completes, no channel is opened.
    ///
    /// # Examples
    ///
    /// ```
    /// # use devts::{Channel, Context, Event, Node, Result};
    /// # use serde::{Deserialize, Serialize};
    /// #[derive(Serialize, Deserialize, Event)]
    /// #[event("double")]
    /// struct Double;
    /// # struct Doubler;
    ///
    /// #[devts::node("doubler")]
    /// impl Node for Doubler {
    ///     #[on]
    ///     fn double(&mut self, _: Double, cx: &mut Context<Self>) -> Result {
    ///         let numbers = cx.accept::<u32, u32>()?;
    ///         cx.spawn(async move {
    ///             while let Ok(Some(number)) = numbers.recv().await {
    ///                 let _ = numbers.send(2 * number).await;
    ///             }
    ///         });
    ///         Ok(())
    ///     }
    /// }
    /// # fn main() -> Result { devts::block_on(async {
    /// # let doubler = devts::join((), Doubler).await?;
    /// # let node = devts::join(doubler.address(), Doubler).must_join().await?;
    /// let channel: Channel<u32, u32> = node.open(doubler.id(), Double).await?;
    /// channel.send(21).await?;
    /// assert_eq!(channel.recv().await?, Some(42));
    /// # node.stop().await?; Ok(doubler.stop().await?) }) }
    /// ```
    pub fn open<E: Event, Up, Down>(&self, to: NodeId, event: E) -> Open<'_, E, Up, Down> {
        Open::new(&self.core, to, event)
    }
}

/// # Tasks and time
impl Cluster {
    /// Spawns a background task that runs concurrently with the node's handlers. The task is aborted when the
    /// node stops.
    ///
    /// ```
    /// # use devts::{Node, Result};
    /// # use std::time::Duration;
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl Node for Quiet {}
    /// # fn main() -> Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Quiet).await?;
    /// let clock = node.clone();
    /// node.spawn(async move {
    ///     loop {
    ///         clock.sleep(Duration::from_secs(1)).await;
    ///         println!("{} members", clock.view().len());
    ///     }
    /// });
    /// # Ok(node.stop().await?) }) }
    /// ```
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) -> Task {
        Task::new(self.core.spawn(future))
    }

    /// Sleeps on the node's runtime. Code that uses this works unchanged on tokio, on smol and in the
    /// simulator.
    pub fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send + 'static {
        self.core.runtime.sleep(duration)
    }

    /// Returns the monotonic time since an arbitrary starting point. In the simulator this is virtual time.
    pub fn now(&self) -> Duration {
        self.core.runtime.now()
    }

    /// Returns the wall-clock time since the Unix epoch. In the simulator this is virtual time.
    ///
    /// Use it only for timestamps: the wall clock can stall or jump in either direction, and it differs
    /// between hosts. To measure durations, use [`Cluster::now`].
    pub fn wall(&self) -> Duration {
        self.core.runtime.wall()
    }
}

/// # This node
impl Cluster {
    /// Returns this node's id.
    pub fn id(&self) -> NodeId {
        self.core.node
    }

    /// Returns this node's kind, as other members see it in [`Member::kind`](crate::Member::kind).
    ///
    /// Unlike [`Node::kind`](crate::Node::kind), it includes the node's [name](crate::Builder::name). A
    /// reusable node should therefore find its peers with this method.
    pub fn kind(&self) -> &str {
        &self.core.kind
    }

    /// Returns the address that this node advertises to other members.
    pub fn address(&self) -> SocketAddr {
        self.core.address()
    }

    /// Returns the member that this node reached through its seed addresses when it joined, or `None` if this
    /// node founded the cluster.
    ///
    /// That member's advertised address can differ from the seed address, for example behind a tunnel.
    #[doc(hidden)]
    pub fn joined_through(&self) -> Option<NodeId> {
        self.core.joining.joined_through.get().copied()
    }

    /// Returns whether this node is known to be behind, because it is still receiving the events or the
    /// snapshot that it missed during a partition, or has [stepped aside](crate::Member::ready).
    ///
    /// While this is `true`, the absence of something in the node's state proves nothing. `false` does not
    /// mean that the state is current: a node that is cut off cannot know what it is missing. The result is
    /// always `false` for a node without a `restore` or `merge` hook.
    pub fn is_catching_up(&self) -> bool {
        self.core.is_catching_up()
    }

    /// Returns whether the disk with this node's [data directory](crate::Builder::data) is full.
    ///
    /// Until space is freed, the node cannot emit events and its [`Process`](crate::Process) is not ready.
    /// The process still [serves](crate::Process::can_serve) if at least half of the node's peers do not.
    pub fn is_disk_full(&self) -> bool {
        self.core.is_disk_full()
    }
}

/// # This node's settings
impl Cluster {
    /// Returns the limits and timeouts with which this node runs, including those that it has inherited from
    /// its [`Process`](crate::Process).
    pub fn config(&self) -> &Config {
        &self.core.config
    }

    /// Returns the cluster size set with [`Builder::expect`](crate::Builder::expect), or 0 if none was set.
    pub fn expected(&self) -> usize {
        self.core.config.engine.expect
    }

    /// Returns the zone that was set with [`Builder::zone`](crate::Builder::zone) or `DEVTS_ZONE`.
    pub fn zone(&self) -> Option<&str> {
        self.core.joining.settings.zone.as_deref()
    }

    /// Returns whether this node may create a new, empty store if it finds none.
    ///
    /// This is `true` if the cluster has been created and has never had data of this node's kind, or if
    /// that has been requested. [`Builder::bootstrap`](crate::Builder::bootstrap) has the rules. The result
    /// can change while the node runs.
    #[doc(hidden)]
    pub fn may_bootstrap(&self) -> bool {
        self.core.may_found()
    }

    /// Returns whether this node may become a voter of its store. This is `true` unless
    /// [`Builder::vote`](crate::Builder::vote) or `DEVTS_VOTE=never` forbids it.
    #[doc(hidden)]
    pub fn may_vote(&self) -> bool {
        self.core.joining.settings.may_vote
    }

    /// Returns the ids of the commands that are listed in
    /// [`Builder::skip_commands`](crate::Builder::skip_commands) or `DEVTS_SKIP`.
    #[doc(hidden)]
    pub fn skipped_commands(&self) -> &[u64] {
        &self.core.joining.settings.skip
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} at {}", self.core.kind, self.core.node, self.address())
    }
}
