//! `Cluster`: access to the cluster from anywhere in the program, whatever the node's type.

use crate::Event;
use crate::api::channel::Open;
use crate::api::context::Task;
use crate::api::emit::Emit;
use crate::api::feed::{self, Feed};
use crate::api::request::Request;
use crate::api::send::SendEvent;
use crate::diagnostics::stats::{Counted, Gauge, Stats, StatsError};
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

/// Access to a node's cluster: members, events, requests, diagnostics. Cheap to clone.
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
    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.core.node
    }

    /// The address at which other members reach this node.
    pub fn address(&self) -> SocketAddr {
        *lock(&self.core.address)
    }

    /// The member to which the seed addresses led when this node joined. `None` if it founded its cluster.
    ///
    /// Its address can differ from the one that was dialled, for instance behind a tunnel.
    pub fn joined_through(&self) -> Option<NodeId> {
        self.core.joined_through.get().copied()
    }

    /// All live members, this node and [guests](Member::is_guest) included. Read from memory.
    pub fn view(&self) -> View {
        self.core.views.view()
    }

    /// The first member, by id, that matches the predicate: always the same one, while [`Cluster::pick_node`] takes turns. [Guests](Member::is_guest) are members too. Read from memory.
    pub fn find_node(&self, mut predicate: impl FnMut(&Member) -> bool) -> Option<Member> {
        self.view().iter().find(|member| predicate(member)).cloned()
    }

    /// Picks one of the members that match the predicate, round-robin, to spread requests over them. Returns
    /// `None` if no member matches. Read from memory.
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

    /// The members as a stream: the current view, then every change. [Guests](Member::is_guest) are members too.
    ///
    /// Writes to a `Kv` are not membership changes, although they update the digest in its [`Member::info`].
    ///
    /// ```
    /// # use devts::MembershipEvent;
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

    /// Publishes information about this node to all members: see [`Member::info`].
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
    /// If the encoded info is longer than 4 KiB, its `Serialize` fails, or the node is stopping.
    pub fn set_info(&self, info: &impl Serialize) -> Result<(), InfoError> {
        if self.core.is_stopping() {
            return Err(InfoError::Stopped);
        }
        self.core.command(Command::SetInfo(encode_info(info)?));
        Ok(())
    }

    /// Changes the address at which other members reach this node.
    ///
    /// Call it when the machine has a new address, or when its port is forwarded from elsewhere. The node keeps
    /// listening where it did; on `0.0.0.0` that includes addresses that the machine gets later. Open links stay in
    /// use while they work. The seed addresses given to other nodes do not change, so use host names for seeds if
    /// addresses can change.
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
    /// If no other node can dial the address (`0.0.0.0`, `::` or port 0), or the node is stopping.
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

    /// Emits an event to every other node.
    ///
    /// Each node gets it exactly once, in the order in which this node emits, through reconnects and healed
    /// partitions, as long as a living node has the event in its history.
    ///
    /// Later joiners see the event only through the snapshot that they restore. So a node with a state either emits
    /// to itself too ([`Emit::include_self`]) or changes its state in the same turn. A node without `restore` starts
    /// with the events that are emitted after it joined.
    ///
    /// `Ok` means accepted. If the outgoing buffer is full, this waits; in a turn it returns `Full` instead.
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

    /// The events of type `E` that reach this node, as a stream for any task: with a handler for them or without one.
    ///
    /// The stream has what a handler of `E` gets, in the same order, and each event once its handler has run. So it has events that this node emits only
    /// with [`Emit::include_self`], and none from before this call. Requests and channels still need a handler. Called in a turn of
    /// [`with`](crate::NodeHandle::with), it begins exactly after the state that the turn sees.
    ///
    /// [`Fed::Lagged`](crate::Fed::Lagged) counts every event that the subscriber misses:
    ///
    /// * the oldest events, once 4 MiB are queued for a slow subscriber;
    /// * events that this node is missing, or has only received as part of a state;
    /// * events named like `E` that have an unknown version or a different schema, or cannot be decoded.
    ///   These are logged, too.
    ///
    /// The stream ends when the node has stopped.
    ///
    /// ```
    /// # use devts::{Event, Node, Result};
    /// # use serde::{Deserialize, Serialize};
    /// use devts::Fed;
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
    /// assert_eq!(said.next().await, Some(Fed::Item(Said("hello".into()))));
    /// # Ok(node.stop().await?) }) }
    /// ```
    pub fn follow<E: Event>(&self) -> Feed<E> {
        feed::follow(self)
    }

    /// Sends an event to one node, at most once.
    ///
    /// Sends, requests and openings to one node arrive in order. `Ok` means accepted. If the event cannot be
    /// delivered later, this node's `rejected` hook is called. [`SendEvent::delivered`] waits for the peer's
    /// acknowledgement.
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

    /// Sends an event to one node and waits for the reply.
    ///
    /// The handler runs at most once. The timeout is 5 s unless [`Request::timeout`] sets another.
    ///
    /// If a turn awaits a request, its node runs no other turn meanwhile. If turns of several nodes wait for each
    /// other, the request fails with `Deadlock`. [`crate::Context::then`] never blocks the node.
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

    /// Opens a two-way channel to one node. This end sends `Up` and receives `Down`.
    ///
    /// The event goes to the other node's handler, in order with sends. The handler takes the other end with
    /// [`crate::Context::accept`].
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

    /// Waits on the node's runtime: for futures outside of turns that run on every runtime and in simulations.
    pub fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send + 'static {
        self.core.runtime.sleep(duration)
    }

    /// Monotonic time since a fixed point that the runtime chooses. Simulated in a simulator.
    pub fn now(&self) -> Duration {
        self.core.runtime.now()
    }

    /// Runs a future beside the node's turns, until it ends or the node stops.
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

    /// The number of nodes of [`crate::Builder::expect`]. 0 if the node expects none.
    pub fn expected(&self) -> usize {
        self.core.config.engine.expect
    }

    /// The machine's wall clock, as time since the Unix epoch. Simulated in a simulator.
    ///
    /// Use it for timestamps only: it may stand still, jump or go back, and it differs between machines. Use
    /// [`crate::Context::now`] to measure time.
    pub fn wall(&self) -> Duration {
        self.core.runtime.wall()
    }

    /// Explains why a node is in this node's view or not.
    ///
    /// The answer says which observers lost the node and when, whether it refuted that, and which rule removed it.
    /// `Display` prints it for people; [`crate::why`] has it as data. The log line of a failure is its short form.
    ///
    /// Nodes keep their own records, so another member may answer differently. A turn can await this too.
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
    /// If this node is stopping or has stopped.
    pub async fn why(&self, node: NodeId) -> Result<Why, WhyError> {
        let (tx, answer) = oneshot();
        self.core.ask(Command::Why { node, tx });
        answer.await.ok_or(WhyError::Stopped)
    }

    /// This node's queues, the lag of each peer, and its counters.
    ///
    /// `Display` prints tables; [`crate::stats`] has the data. A turn can await this too.
    ///
    /// # Errors
    ///
    /// If this node is stopping or has stopped.
    pub async fn stats(&self) -> Result<Stats, StatsError> {
        let (tx, answer) = oneshot();
        self.core.ask(Command::Stats(tx));
        answer.await.ok_or(StatsError::Stopped)
    }

    /// This node's counters. Read from memory, also after the node has stopped.
    pub fn counted(&self) -> Counted {
        *self.core.counted()
    }

    /// Sets a figure of this node, such as the number of open orders. [`Cluster::stats`] and `devts stats` show it, and with the feature
    /// `metrics` it is a gauge with the label `node`.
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
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} at {}", self.core.kind, self.core.node, self.address())
    }
}
