//! [`join`] and its [`Builder`]. The parent module performs the actual startup.

use crate::api::events::Events;
use crate::api::handle::NodeHandle;
use crate::api::node::Node;
use crate::config::{Config, OnMinority, OnPanic, Profile};
use crate::diagnostics::monitor::Turns;
use crate::dispatch::any_node::NewNode;
use crate::members::info::encode_info;
use crate::node_core::Core;
use crate::node_core::join_error::JoinError;
use crate::start;
use crate::start::options::Options;
use crate::start::seeds::ToSeeds;
use crate::start::skip;
use devts_proto::NodeId;
use devts_proto::claim::GUEST;
use devts_rt::{BoxFuture, Runtime, Transport};
use serde::Serialize;
use std::fmt;
use std::future::IntoFuture;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Use [`Process::join`](crate::Process::join) instead, except where the simulator needs a [`Builder`].
///
/// This returns a builder for a node without a process. The node has a port of its own, and takes no settings
/// from the environment. [`Builder`] describes the errors and the cancel safety.
///
/// # Examples
///
/// ```
/// # use devts::{Node, Result};
/// # struct Quiet;
/// # #[devts::node("quiet")] impl Node for Quiet {}
/// # fn main() -> Result { devts::block_on(async {
/// let first = devts::join((), Quiet).await?;
/// let second = devts::join(first.address(), Quiet).must_join().await?;
/// assert_eq!(second.view().len(), 2);
/// # second.stop().await?; Ok(first.stop().await?) }) }
/// ```
pub fn join<N: Node>(seeds: impl ToSeeds, node: N) -> Builder<N> {
    let mut events = Events::new();
    N::events(&mut events);
    let mut options = Options::new(seeds.to_seeds(), N::kind().to_string());
    options.default_events_from = N::EVENTS_FROM;
    Builder { node, events, turns: None, options, starter: Box::new(start_alone) }
}

/// The options of a node that is about to join a cluster. Created by [`Process::join`](crate::Process::join).
///
/// Await the builder to start the node, and to get its [`NodeHandle`].
///
/// The addresses, the security and the number of instances usually come from [environment
/// variables](crate::Process::from_env). The options of a process's first node override them.
///
/// The node connects to its [seed addresses](ToSeeds), and joins the cluster of the first member that
/// responds. It then restores a snapshot from a member of the same kind, and runs its `joined` hook.
///
/// If no seed responds, the node starts a new cluster with its initial state, *and keeps retrying the seeds*.
/// Two clusters merge as soon as one reaches the other. To avoid this, use [`Builder::expect`], with which
/// nodes form a single cluster regardless of their start order, or [`Builder::must_join`].
///
/// # Errors
///
/// Awaiting the builder returns a [`JoinError`] if:
///
/// * an option or an address is invalid, or no runtime is available;
/// * the port cannot be bound, or a non-loopback address is used without [`Builder::security`];
/// * the cluster refuses the node, or authentication fails;
/// * no cluster is found in time, with `must_join` or `expect`;
/// * the data directory is unusable, the state cannot be restored in time, or the `joined` hook fails.
///
/// [`JoinError::is_retryable`] indicates whether another attempt may succeed.
///
/// # Cancel safety
///
/// If the future is dropped, the node stops in the background. Other members may have seen it join.
///
/// # Examples
///
/// One instance of a service, with persistent state:
///
/// ```no_run
/// # async fn example(orders: impl devts::Node) -> devts::Result {
/// let process = devts::Process::from_env()?;
/// let orders = process.join(orders).data(process.path("orders")?).events_from(&[]).await?;
/// process.run_until(std::future::pending::<()>()).await // until Ctrl-C or SIGTERM
/// # }
/// ```
#[must_use = "the node does not join until this is awaited"]
pub struct Builder<N> {
    node: N,
    pub(super) events: Events<N>,
    pub(crate) turns: Turns<N>,
    pub(crate) options: Options,
    starter: Starter,
}

/// Starts a node from its options. A `Process` uses its own, which fills in the shared settings.
pub(crate) type Starter = Box<dyn FnOnce(Options, NewNode) -> BoxFuture<Result<Arc<Core>, JoinError>> + Send>;

#[inline(never)] // so that the start of a node is compiled in this crate
fn start_alone(mut options: Options, node: NewNode) -> BoxFuture<Result<Arc<Core>, JoinError>> {
    Box::pin(async move {
        skip::add(&mut options.skip, skip::from_env().map_err(JoinError::Config)?);
        start::start(options, node).await
    })
}

impl<N> fmt::Debug for Builder<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Builder {{ kind: {:?}, seeds: {:?} }}", self.options.kind, self.options.seeds)
    }
}

/// # Identity and data
impl<N: Node> Builder<N> {
    pub(crate) fn started_by(self, starter: Starter) -> Builder<N> {
        Builder { starter, ..self }
    }

    /// Persists the node's state in this directory, so that it survives a restart of the whole cluster. The
    /// node must have `#[snapshot]` and `#[restore]` methods.
    ///
    /// The events that a turn emits are written to a journal (write-ahead log) and fsynced before other nodes
    /// or the caller can observe the turn's effects.
    ///
    /// If the directory is empty and no running node has a state of this kind, the node
    /// [may have to wait](Builder::bootstrap) for `devts init`.
    pub fn data(mut self, directory: impl Into<PathBuf>) -> Self {
        self.options.data = Some(directory.into());
        self
    }

    /// Joins the node under a name, so that it replicates only with nodes of the same type and name.
    ///
    /// The node's kind becomes that of its type, followed by `#` and the name: `counter#likes`. A name has 1
    /// to 64 ASCII letters, digits, `_`, `.` or `-`. Nodes of one type that have different names, or of which
    /// only one has a name, exchange neither events nor snapshots. The data directory records the name, and
    /// refuses another one.
    ///
    /// ```no_run
    /// # #[derive(Default)] struct Counter;
    /// # #[devts::node("counter")] impl devts::Node for Counter {}
    /// # async fn example(process: devts::Process) -> devts::Result {
    /// let likes = process.join(Counter::default()).name("likes").await?;
    /// let views = process.join(Counter::default()).name("views").await?;
    /// # Ok(()) }
    /// ```
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.options.name = Some(name.into());
        self
    }

    /// Limits the emitted events that the node receives to those of its own kind, of the listed `kinds` and
    /// of guests. The default is [`Node::EVENTS_FROM`], which normally accepts every kind.
    ///
    /// The events of other kinds do not reach the node's handlers or its journal, and missing them is no gap.
    /// In a full mesh they are not even sent to it. Sends, requests and channels are not affected, and
    /// [`follow`](crate::Cluster::follow) still yields the events of any kind if the node has no handler for
    /// their type.
    ///
    /// List a [named](Builder::name) node with its name, as in `counter#likes`. Do not rely on the earlier
    /// events of a kind that you add later: the node may get some of them, or a gap.
    ///
    /// ```no_run
    /// # struct Chat;
    /// # #[devts::node("chat")] impl devts::Node for Chat {}
    /// # struct Audit;
    /// # #[devts::node("audit")] impl devts::Node for Audit {}
    /// # async fn example(process: devts::Process) -> devts::Result {
    /// let chat = process.join(Chat).events_from(&[]).await?;
    /// let audit = process.join(Audit).events_from(&["chat"]).await?;
    /// # Ok(()) }
    /// ```
    pub fn events_from(mut self, kinds: &[&str]) -> Self {
        self.options.events_from = Some(kinds.iter().map(|kind| (*kind).to_owned()).collect());
        self
    }

    /// Stores the node's id in this directory, so that a restart keeps it. Use it for a node that manages its
    /// own files, and places data by node id. A node with [`Builder::data`] already keeps its id.
    ///
    /// Give the id a directory of its own, on the same volume as the files. A node that loses them then
    /// returns as a new member. As with `data`, the directory is locked while the node runs, and the join
    /// fails if the directory belongs to another cluster or kind, or is a copy of that of a running node.
    /// Open your own files in the `joined` hook, so that this lock protects them from a second process too.
    ///
    /// ```no_run
    /// # async fn example(process: devts::Process, blobs: impl devts::Node) -> devts::Result {
    /// let node = process.join(blobs).keep_id(process.path("id")?).await?;
    /// # Ok(()) }
    /// ```
    pub fn keep_id(mut self, directory: impl Into<PathBuf>) -> Self {
        self.options.id_directory = Some(directory.into());
        self
    }

    /// Sets the node's id. By default, each start chooses a random id, unless the node has stored one with
    /// [`Builder::data`] or [`Builder::keep_id`].
    ///
    /// A process that starts with the id of a killed process replaces it immediately. If the previous process
    /// is still running, the new one waits for it to exit, and fails with [`JoinError::IdInUse`] when the
    /// join timeout expires.
    pub fn node_id(mut self, id: NodeId) -> Self {
        self.options.id = Some(id);
        self
    }

    /// Sets metadata that all members can read with [`Member::info`](crate::Member::info). It may be up to 4
    /// KiB when encoded.
    pub fn info(mut self, info: &impl Serialize) -> Self {
        self.options.info = encode_info(info);
        self
    }
}

/// # Forming a cluster
impl<N: Node> Builder<N> {
    /// Sets the expected number of nodes of this kind, so that they form a single cluster regardless of their
    /// start order.
    ///
    /// A node that finds no existing cluster waits until a majority of the expected nodes can reach each
    /// other. The node with the lowest address then founds the cluster, and the others join it. The two sides
    /// of a partition therefore never both found a cluster. If no majority is reached within the join
    /// timeout, the join fails with [`JoinError::NoMajority`].
    ///
    /// All nodes of this kind must use the same number, and must advertise addresses that the others can
    /// reach. Nodes of other kinds should use [`Builder::must_join`].
    ///
    /// [`Process::from_env`](crate::Process::from_env) takes the number from `DEVTS_EXPECT`.
    ///
    /// A single instance restarts at once if it expects one node and lists no address but its own. It waits a
    /// second or two if its store has other replicas, or if it has a seed list and an empty directory.
    ///
    /// ```no_run
    /// # use devts::{Node, Result};
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl Node for Quiet {}
    /// # async fn run(process: devts::Process) -> Result {
    /// // The first join completes once two of the three instances are running.
    /// let node = process.join(Quiet).expect(3).await?;
    /// # Ok(node.stop().await?) }
    /// ```
    pub fn expect(mut self, nodes: usize) -> Self {
        self.options.expect = Some(nodes);
        self
    }

    /// Prevents the node from starting a new cluster on its own.
    ///
    /// If no seed responds within the join timeout, the join fails with [`JoinError::NobodyAnswered`]. With
    /// [`Builder::expect`], a majority of the expected nodes can still form a cluster together.
    ///
    /// The join also fails, with [`JoinError::Unreachable`], if members cannot connect to the
    /// [advertised](Builder::advertise) address.
    pub fn must_join(mut self) -> Self {
        self.options.must_join = true;
        self
    }

    /// Sets whether the node starts even though most of the [expected](Builder::expect) nodes are down. The
    /// default is `false`.
    ///
    /// Use it to serve from a surviving node during an outage. If the node finds neither a member nor a
    /// majority within 5 s, it founds a cluster with the state that it has. The other nodes join that cluster
    /// when they return. If they were running all along, the two clusters merge as after a partition.
    ///
    /// While it sees no majority, such a node never [starts empty](Builder::bootstrap) if it keeps data on
    /// disk. The option has no effect on founding with [`Builder::must_join`], and cannot be combined with
    /// [`OnMinority::Stop`].
    pub fn start_alone(mut self, is_allowed: bool) -> Self {
        self.options.start_alone = Some(is_allowed);
        self
    }

    /// Sets the name of the cluster, which may be up to 255 bytes long.
    ///
    /// A node refuses links from clusters with a different name or no name, as it does those with another id.
    /// A name also separates clusters without an id, which are those without data and those on loopback. The
    /// join fails if a seed address leads to another cluster and none leads to this one.
    ///
    /// ```
    /// # use devts::{Node, Process, Result};
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl Node for Quiet {}
    /// # fn main() -> Result { devts::block_on(async {
    /// let orders = Process::new(()).join(Quiet).cluster("orders").await?;
    /// let billing = Process::new(orders.address()).join(Quiet).cluster("billing").await;
    /// let refused = billing.err().expect("the cluster names differ").to_string();
    /// assert!(refused.contains("\"orders\"") && refused.contains("\"billing\""), "{refused}");
    /// # Ok(orders.stop().await?) }) }
    /// ```
    pub fn cluster(mut self, name: impl Into<String>) -> Self {
        self.options.cluster = Some(name.into());
        self
    }

    /// Use [`Process::join_as_guest`](crate::Process::join_as_guest) instead, unless the node has no process.
    ///
    /// This joins as a guest: a client that connects to the cluster without taking on any duties, like the
    /// `devts` command.
    ///
    /// A guest sees the members, receives all events, and can emit and send. It does not monitor other
    /// members, count towards a majority, forward events, or exchange snapshots. Its kind is `devts.guest`,
    /// and this option implies [`Builder::must_join`].
    ///
    /// A guest relies on the members to learn about failures. In clusters of up to 64 members, it also clears
    /// its view when it loses contact with all of them. It can use the certificate of its machine: if that
    /// is bound to a node id, the guest takes an id derived from it.
    pub fn guest(mut self) -> Self {
        self.options.kind = GUEST.into();
        self.options.default_events_from = None;
        (self.events.snapshot, self.events.restore, self.events.merge) = (None, None, None);
        self.must_join()
    }
}

/// # Failures
impl<N: Node> Builder<N> {
    /// Sets what the node does when a handler or hook panics. By default it stops.
    pub fn on_panic(mut self, what: OnPanic) -> Self {
        self.options.on_panic = what;
        self
    }

    /// Sets what the node does when it cannot reach a majority of the [expected](Builder::expect) nodes.
    ///
    /// By default, a node keeps running unless its state could diverge for good. That is a node with
    /// [`data`](Builder::data) and without a `merge` hook, of which three or more are expected. It stops as
    /// with [`OnMinority::Stop`], with these exceptions:
    ///
    /// - The majority is that of the nodes of its kind that have run together, which it remembers in its data
    ///   directory. Nodes that a majority has seen leave gracefully or be replaced no longer count. With
    ///   fewer than three nodes, it keeps running.
    /// - If it may [start alone](Builder::start_alone), it gives the missing nodes up and keeps running.
    /// - It fails [`Process::can_serve`](crate::Process::can_serve) as soon as it is in a minority.
    pub fn on_minority(mut self, what: OnMinority) -> Self {
        self.options.on_minority = Some(what);
        self
    }

    /// Sets how long a member may be unresponsive before it is removed. The default is 2 s, or 5 s with
    /// [`Profile::Wan`].
    ///
    /// Choose two seconds more than the longest pause of a healthy process, such as a throttled container,
    /// and use the same value on all nodes. [`Cluster::stats`](crate::Cluster::stats) shows a member as
    /// suspected after one second of silence.
    ///
    /// A longer timeout delays failure detection: when a host or its network fails, requests to it wait this
    /// long, and emitters are blocked for up to 5 s. A process that exits is still removed immediately.
    pub fn remove_after(mut self, silence: Duration) -> Self {
        self.options.remove_after = Some(silence);
        self
    }

    /// Sets whether the node gives up duties while it is slow or hangs. The default is `true`.
    ///
    /// Such a node leaves the load balancer, and later loses its keys, and its leadership and vote in a
    /// store. Pass `false` if that happens to instances that work as intended. The node then logs its state,
    /// and a hang still fails [`Process::ready`](crate::Process::ready), but the node acts and announces as
    /// if it were well. The option does not affect load shedding, elections or a full disk.
    ///
    /// The later nodes of a process inherit the option from its first node.
    /// [`Process::from_env`](crate::Process::from_env) reads `DEVTS_HEALTH=report` as `false`.
    pub fn enforce_health(mut self, is_enforced: bool) -> Self {
        self.options.enforce_health = Some(is_enforced);
        self
    }
}

/// # Limits, timeouts and the runtime
impl<N: Node> Builder<N> {
    /// Replaces the configuration with a preset. This overrides earlier calls to [`Builder::config`] and
    /// [`Builder::timeout`].
    pub fn profile(self, profile: Profile) -> Self {
        self.config(profile.into())
    }

    /// Replaces the configuration. This overrides earlier calls to [`Builder::timeout`].
    pub fn config(mut self, config: Config) -> Self {
        (self.options.config, self.options.timeout) = (config, None);
        self.options.has_own_config = true;
        self
    }

    /// Sets the join timeout. The default is 30 s. It is extended for as long as a snapshot transfer makes
    /// progress.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = Some(timeout);
        self
    }

    /// Sets a custom transport for the node's connections, in place of the runtime's default.
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.options.transport = Some(Arc::new(transport));
        self
    }

    /// Use [`Process::with_runtime`](crate::Process::with_runtime) instead, unless the node has no process.
    ///
    /// This sets the runtime of the node.
    ///
    /// By default this is the current tokio runtime. Outside of one, the node uses smol if the `smol` feature
    /// is enabled, and otherwise fails to join.
    pub fn runtime(mut self, runtime: impl Runtime) -> Self {
        self.options.runtime = Some(Arc::new(runtime));
        self
    }
}

impl<N: Node> IntoFuture for Builder<N> {
    type Output = Result<NodeHandle<N>, JoinError>;
    type IntoFuture = BoxFuture<Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let Builder { node, events, turns, mut options, starter } = self;
        if let Err(error) = options.append_name() {
            return Box::pin(async { Err(error) });
        }
        let started = starter(options, NewNode::new(node, events, turns));
        Box::pin(async { Ok(NodeHandle::new(started.await?)) })
    }
}
