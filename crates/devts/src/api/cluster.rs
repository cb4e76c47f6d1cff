//! [`Cluster`], the part of a node's API that does not depend on the node's type.

use crate::Event;
use crate::api::channel::Open;
use crate::api::context::Task;
use crate::api::emit::Emit;
use crate::api::feed::{self, Feed};
use crate::api::request::Request;
use crate::api::send::SendEvent;
use crate::diagnostics::stats::{Gauge, LabeledGauge, NodeCounters, Stats, StatsError};
use crate::diagnostics::why::{Why, WhyError};
use crate::members::info::{InfoError, encode_info};
use crate::members::member::Member;
use crate::members::views::{Membership, View};
use crate::node_core::Core;
use crate::queues::command::Command;
use crate::sync::lock;
use crate::sync::oneshot::oneshot;
use devts_proto::NodeId;
use serde::Serialize;
use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::panic::Location;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A node's view of, and connection to, its cluster.
///
/// Use it to emit events, send requests, list members and read diagnostics. [`NodeHandle`](crate::NodeHandle)
/// and [`Context`](crate::Context) both dereference to `Cluster`, so its methods can be called on either.
/// Cloning is cheap.
///
/// # Examples
///
/// ```
/// # struct Quiet;
/// # #[devts::node("quiet")] impl devts::Node for Quiet {}
/// # fn main() -> devts::Result { devts::block_on(async {
/// let node = devts::join((), Quiet).await?;
/// let other = devts::join(node.address(), Quiet).must_join().await?;
/// let found = other.find_node(|member| member.id != other.id()).expect("the first node");
/// assert_eq!((node.joined_through(), other.joined_through()), (None, Some(found.id)));
/// println!("{}", node.stats().await?);
/// # other.stop().await?; Ok(node.stop().await?) }) }
/// ```
#[derive(Clone)]
pub struct Cluster {
    pub(crate) core: Arc<Core>,
}

impl Cluster {
    /// Returns this node's id.
    pub fn id(&self) -> NodeId {
        self.core.node
    }

    /// Returns the address that this node advertises to other members.
    pub fn address(&self) -> SocketAddr {
        *lock(&self.core.address)
    }

    /// Returns the member that this node reached through its seed addresses when it joined, or `None` if this
    /// node founded the cluster.
    ///
    /// That member's advertised address can differ from the seed address, for example behind a tunnel.
    pub fn joined_through(&self) -> Option<NodeId> {
        self.core.joined_through.get().copied()
    }

    /// Returns all live members, including this node and [guests](Member::is_guest). This does no I/O.
    pub fn view(&self) -> View {
        self.core.views.view()
    }

    /// Returns the member with the lowest id that matches the predicate. [Guests](Member::is_guest) are
    /// included. This does no I/O.
    ///
    /// To spread load over all matching members, use [`Cluster::pick_node`] instead.
    pub fn find_node(&self, mut predicate: impl FnMut(&Member) -> bool) -> Option<Member> {
        self.view().iter().find(|member| predicate(member)).cloned()
    }

    /// Picks one of the members that match the predicate, round-robin, to spread requests over them. Returns
    /// `None` if no member matches. This does no I/O.
    ///
    /// Each call site rotates through each set of matching members independently of all other calls.
    ///
    /// Members that are still joining, members that are stopping, and [guests](Member::is_guest) are skipped,
    /// unless no other member matches.
    ///
    /// ```
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let node = devts::join((), Quiet).await?;
    /// let other = devts::join(node.address(), Quiet).must_join().await?;
    /// let picked = [(); 2].map(|()| other.pick_node(|member| member.kind == "quiet").map(|member| member.id));
    /// assert_ne!(picked[0], picked[1]);
    /// # other.stop().await?; Ok(node.stop().await?) }) }
    /// ```
    #[track_caller]
    pub fn pick_node(&self, mut predicate: impl FnMut(&Member) -> bool) -> Option<Member> {
        let core = &self.core;
        let view = self.view();
        let now = self.now();
        let is_available = |member: &&Member| match member.id == core.node {
            // This node's own entry in the view lags behind its `join` and `stop`.
            true => core.has_joined.load(Relaxed) && !core.is_stopping() && !member.is_guest(),
            false => core.picks.is_available(member, now),
        };
        let (available, unavailable): (Vec<&Member>, Vec<&Member>) =
            view.iter().filter(|member| predicate(member)).partition(is_available);
        let candidates = if available.is_empty() { unavailable } else { available };
        core.picks.next(core.node, Location::caller(), &candidates).cloned()
    }

    /// Returns a stream that yields the current view, followed by every membership change.
    /// [Guests](Member::is_guest) are included.
    ///
    /// Writes to a `Kv` are not reported, although they update the digest in its [`Member::info`].
    ///
    /// ```
    /// # use devts::membership::MembershipEvent;
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let node = devts::join((), Quiet).await?;
    /// let mut membership = node.membership();
    /// let first = membership.next().await;
    /// assert!(matches!(first, Some(MembershipEvent::Snapshot(view)) if view.len() == 1));
    /// let other = devts::join(node.address(), Quiet).must_join().await?;
    /// assert!(matches!(membership.next().await, Some(MembershipEvent::Changed { .. })));
    /// # other.stop().await?; Ok(node.stop().await?) }) }
    /// ```
    pub fn membership(&self) -> Membership {
        self.core.views.watch()
    }

    /// Publishes metadata about this node, which all members can read with [`Member::info`].
    ///
    /// ```
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let node = devts::join((), Quiet).await?;
    /// node.set_info(&"blue")?;
    /// let other = devts::join(node.address(), Quiet).must_join().await?;
    /// let view = other.view();
    /// let member = view.member(node.id()).expect("the first node");
    /// assert_eq!(member.info::<String>()?, "blue");
    /// # other.stop().await?; Ok(node.stop().await?) }) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the encoded value exceeds 4 KiB, if it cannot be serialized, or if the node is stopping.
    pub fn set_info(&self, info: &impl Serialize) -> Result<(), InfoError> {
        if self.core.is_stopping() {
            return Err(InfoError::Stopped);
        }
        self.core.command(Command::SetInfo(encode_info(info)?));
        Ok(())
    }

    /// Changes the address that this node advertises to other members.
    ///
    /// Call this when the host gets a new address, or when its port is forwarded from elsewhere. The
    /// listening socket does not change; if it is bound to `0.0.0.0`, it also accepts connections on
    /// addresses that the host gets later. Existing links stay in use for as long as they work.
    ///
    /// The seed addresses of other nodes are not updated, so use host names as seeds if addresses can change.
    ///
    /// ```
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let node = devts::join((), Quiet).await?;
    /// node.set_address(([127, 0, 0, 2], node.address().port()).into())?;
    /// assert_eq!(node.address().ip().to_string(), "127.0.0.2");
    /// # Ok(node.stop().await?) }) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the address is not connectable (such as `0.0.0.0`, `::` or port 0), or if the node is
    /// stopping.
    pub fn set_address(&self, address: SocketAddr) -> Result<(), InfoError> {
        if !crate::address::can_be_dialled(address) {
            return Err(InfoError::Address(address));
        }
        if self.core.is_stopping() {
            return Err(InfoError::Stopped);
        }
        self.core.set_address(address);
        Ok(())
    }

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

    /// Subscribes to the events of type `E` that this node receives. The node does not need a handler for
    /// `E`.
    ///
    /// The stream yields the events that a handler for `E` would receive, in the same order. If there is a
    /// handler, each event is yielded after the handler has run. The node's own events are included only if
    /// they were emitted with [`Emit::include_self`]. Requests and channels still require a handler.
    ///
    /// The stream starts with the next event, and ends when the node has stopped. If you subscribe inside
    /// [`with`](crate::NodeHandle::with), it starts exactly after the state that the closure sees.
    ///
    /// # Errors
    ///
    /// Subscribing cannot fail. Instead, [`FeedItem::Lagged`](crate::FeedItem::Lagged) reports the number of
    /// events that the subscriber has missed:
    ///
    /// * the oldest events, once 4 MiB are queued for a slow subscriber;
    /// * events that this node is missing, or has received only as part of a snapshot;
    /// * events with the name of `E` that have an unknown version or a different schema, or cannot be
    ///   decoded. These are also logged.
    ///
    /// # Cancel safety
    ///
    /// [`Feed::next`] is cancel safe. Dropping the feed unsubscribes.
    ///
    /// # Examples
    ///
    /// ```
    /// # use devts::{Event, Node, Result};
    /// # use serde::{Deserialize, Serialize};
    /// use devts::FeedItem;
    ///
    /// #[derive(Debug, PartialEq, Serialize, Deserialize, Event)]
    /// #[event("chat.said")]
    /// struct Said(String);
    /// # struct Chat;
    /// # #[devts::node("chat")] impl Node for Chat {}
    /// # fn main() -> Result { devts::block_on(async {
    /// # let node = devts::join((), Chat).await?;
    ///
    /// let mut said = node.follow::<Said>();
    /// node.emit(Said("hello".into())).include_self().await?;
    /// assert_eq!(said.next().await, Some(FeedItem::Item(Said("hello".into()))));
    /// # Ok(node.stop().await?) }) }
    /// ```
    pub fn follow<E: Event>(&self) -> Feed<E> {
        feed::follow(self)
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
    /// let node = devts::join((), Quiet).await?;
    /// let other = devts::join(node.address(), Quiet).must_join().await?;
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
    /// future is dropped. Its reply is then discarded.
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
    /// let node = devts::join((), Adder).await?;
    /// let other = devts::join(node.address(), Adder).must_join().await?;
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
    /// the other end with [`Context::accept`](crate::Context::accept).
    ///
    /// # Errors
    ///
    /// Fails for the same reasons as [`Cluster::send`], and if `to` is this node. The call does not wait for
    /// the peer, so a peer that does not accept the channel is reported by a later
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

    /// Sleeps on the node's runtime. Code that uses this works unchanged on tokio, on smol and in the
    /// simulator.
    pub fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send + 'static {
        self.core.runtime.sleep(duration)
    }

    /// Returns the monotonic time since an arbitrary starting point. In the simulator this is virtual time.
    pub fn now(&self) -> Duration {
        self.core.runtime.now()
    }

    /// Spawns a background task that runs concurrently with the node's handlers. The task is aborted when the
    /// node stops.
    ///
    /// ```
    /// # use devts::{Node, Result};
    /// # use std::time::Duration;
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl Node for Quiet {}
    /// # fn main() -> Result { devts::block_on(async {
    /// let node = devts::join((), Quiet).await?;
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

    /// Returns the cluster size set with [`Builder::expect`](crate::Builder::expect), or 0 if none was set.
    pub fn expected(&self) -> usize {
        self.core.config.engine.expect
    }

    /// Returns whether this node may create a new, empty store if it finds none.
    ///
    /// This is `true` unless [`Builder::bootstrap`](crate::Builder::bootstrap) or `DEVTS_BOOTSTRAP=never`
    /// forbids it.
    pub fn may_bootstrap(&self) -> bool {
        self.core.may_bootstrap
    }

    /// Returns the wall-clock time since the Unix epoch. In the simulator this is virtual time.
    ///
    /// Use it only for timestamps: the wall clock can stall or jump in either direction, and it differs
    /// between hosts. To measure durations, use [`Cluster::now`].
    pub fn wall(&self) -> Duration {
        self.core.runtime.wall()
    }

    /// Explains why `node` is, or is not, in this node's view.
    ///
    /// The result lists which observers lost contact with the node and when, whether the node refuted the
    /// suspicion, and which rule removed it. It implements `Display`, and the [`why`](crate::why) module
    /// describes its fields. The log line for a failed member is a summary of the same information.
    ///
    /// Each node keeps its own records, so other members may give a different explanation. This method may be
    /// awaited inside a handler.
    ///
    /// ```
    /// # use devts::{Node, Result};
    /// use devts::why::Standing;
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl Node for Quiet {}
    /// # fn main() -> Result { devts::block_on(async {
    /// let node = devts::join((), Quiet).await?;
    /// let other = devts::join(node.address(), Quiet).must_join().await?;
    /// let mut changes = node.membership();
    /// while node.view().len() < 2 {
    ///     changes.next().await;
    /// }
    /// let id = other.id();
    /// other.stop().await?;
    /// while node.view().len() > 1 {
    ///     changes.next().await;
    /// }
    /// let why = node.why(id).await?;
    /// assert!(matches!(why.state, Standing::Left(_)));
    /// // a3f2 at 127.0.0.1:40123 left 0.001 s ago
    /// //     0.004 s ago  added to the view
    /// //     0.001 s ago  it left
    /// println!("{why}");
    /// # Ok(node.stop().await?) }) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if this node is stopping or has stopped.
    pub async fn why(&self, node: NodeId) -> Result<Why, WhyError> {
        let (tx, answer) = oneshot();
        self.core.command_now(Command::Why { node, tx });
        answer.await.ok_or(WhyError::Stopped)
    }

    /// Returns this node's queue lengths, the lag of each peer, and its counters.
    ///
    /// The result implements `Display`, and the [`stats`](crate::stats) module describes its fields. This
    /// method may be awaited inside a handler.
    ///
    /// # Errors
    ///
    /// Fails if this node is stopping or has stopped.
    pub async fn stats(&self) -> Result<Stats, StatsError> {
        let (tx, answer) = oneshot();
        self.core.command_now(Command::Stats(tx));
        answer.await.ok_or(StatsError::Stopped)
    }

    /// Returns this node's counters. This does no I/O, and also works after the node has stopped.
    pub fn counted(&self) -> NodeCounters {
        *self.core.counted()
    }

    /// Sets an application-defined gauge, such as the number of open orders. `text` describes the gauge.
    ///
    /// The gauge appears in [`Cluster::stats`] and `devts stats`. With the `metrics` feature it is also
    /// exported, with the label `node`.
    ///
    /// ```
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let node = devts::join((), Quiet).await?;
    /// node.set_gauge("orders_open", "orders without a payment", 3);
    /// assert_eq!(node.stats().await?.gauges[0].value, 3);
    /// # Ok(node.stop().await?) }) }
    /// ```
    pub fn set_gauge(&self, name: &'static str, text: &'static str, value: u64) {
        lock(&self.core.gauges).insert(name, Gauge { name, text, value });
    }

    /// Sets an application-defined gauge that has one series for each value of `label`.
    ///
    /// Pass all current series, as pairs of the label's value and the gauge's value. Earlier series that are
    /// missing become 0. The gauge appears in [`Cluster::stats`], and is exported with the `metrics` feature.
    /// The labels `node` and `kind` are reserved.
    ///
    /// Exporters never drop a series, so a gauge accepts only the first 256 values of its label. Further
    /// values are omitted with a warning until the node restarts.
    ///
    /// ```
    /// # fn example(node: &devts::Cluster) {
    /// node.set_labeled_gauge("stock", "items in the warehouse", "product", [("tea", 3), ("rice", 5)]);
    /// # }
    /// ```
    pub fn set_labeled_gauge<'a>(
        &self,
        name: &'static str,
        text: &'static str,
        label: &'static str,
        series: impl IntoIterator<Item = (&'a str, u64)>,
    ) {
        // The iterator is user code, so it must not run under the lock.
        let series = series.into_iter().map(|(label_value, value)| (label_value.to_owned(), value)).collect();
        let mut gauges = lock(&self.core.labeled_gauges);
        let gauge = gauges.entry(name).or_insert_with(|| LabeledGauge::new(name, text, label));
        gauge.update(series);
        let omitted = gauge.omitted;
        drop(gauges);
        if omitted > 0 {
            let max = LabeledGauge::MAX_SERIES;
            let text =
                format!("`{name}` omits {omitted} series, because `{label}` has had {max} other values");
            self.core.log_problem(log::Level::Warn, "devts::node", "labeled gauge", text);
        }
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} at {}", self.core.kind, self.core.node, self.address())
    }
}
