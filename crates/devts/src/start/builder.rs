//! `join` and its options, which `start` carries out.

use crate::api::events::Events;
use crate::api::handle::NodeHandle;
use crate::api::node::Node;
use crate::config::{Config, OnMinority, OnPanic, Profile};
use crate::diagnostics::monitor::{Nobody, Observer, Turns};
use crate::dispatch::any_node::NewNode;
use crate::joining::error::JoinError;
use crate::members::info::{InfoError, Published, encode_info};
use crate::secure::Protection;
use crate::start;
use crate::start::admission::{Admission, Peer};
use crate::start::seeds::ToSeeds;
use devts_proto::NodeId;
use devts_proto::claim::GUEST;
use devts_rt::{BoxFuture, Runtime, Transport};
use serde::Serialize;
use std::fmt;
use std::future::IntoFuture;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Joins a cluster: returns a [`Builder`], which takes options and is then awaited.
///
/// The node dials its seed addresses. It joins the cluster of the first member that answers, restores the state of a member of its kind, and
/// runs its `joined` hook. Then the caller gets its handle.
///
/// If no seed address answers, the node starts a cluster of its own with the state it was created with, *and keeps dialling*. Two clusters merge
/// as soon as one reaches the other. With [`Builder::expect`] nodes that start in any order found one cluster together, and with
/// [`Builder::must_join`] a node never founds one.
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
    Builder::new(seeds.to_seeds(), node, N::kind().to_string(), events)
}

/// The options of a node that is about to join. Awaiting it joins.
#[must_use = "the node does not join until this is awaited"]
pub struct Builder<N> {
    node: N,
    events: Events<N>,
    pub(crate) turns: Turns<N>,
    pub(crate) options: Options,
}

/// What a [`Builder`] knows besides the user's node.
pub(crate) struct Options {
    pub(crate) kind: String,
    pub(crate) seeds: Vec<String>,
    pub(crate) must_join: bool,
    pub(crate) cluster: Option<String>,
    pub(crate) expect: Option<usize>,
    pub(crate) remove_after: Option<Duration>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) on_minority: OnMinority,
    pub(crate) id: Option<NodeId>,
    pub(crate) bind: String,
    pub(crate) advertise: Option<String>,
    pub(crate) config: Config,
    pub(crate) runtime: Option<Arc<dyn Runtime>>,
    pub(crate) transport: Option<Arc<dyn Transport>>,
    pub(crate) security: Option<Protection>,
    pub(crate) rule: Option<Admission>,
    pub(crate) info: Result<Published, InfoError>,
    pub(crate) on_panic: OnPanic,
    pub(crate) data: Option<PathBuf>,
    pub(crate) monitor: Arc<dyn Observer>,
}

impl Options {
    fn new(seeds: Vec<String>, kind: String) -> Options {
        Options {
            kind,
            seeds,
            must_join: false,
            cluster: None,
            expect: None,
            remove_after: None,
            timeout: None,
            on_minority: OnMinority::default(),
            id: None,
            bind: "127.0.0.1:0".into(),
            advertise: None,
            config: Config::default(),
            runtime: None,
            transport: None,
            security: None,
            rule: None,
            info: Ok(Published::default()),
            on_panic: OnPanic::default(),
            data: None,
            monitor: Arc::new(Nobody),
        }
    }
}

impl<N> fmt::Debug for Builder<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Builder {{ kind: {:?}, seeds: {:?} }}", self.options.kind, self.options.seeds)
    }
}

impl<N: Node> Builder<N> {
    pub(crate) fn new(seeds: Vec<String>, node: N, kind: String, events: Events<N>) -> Builder<N> {
        Builder { node, events, turns: None, options: Options::new(seeds, kind) }
    }

    /// Never starts a new cluster alone: if no seed address answers within the join timeout, the join fails with
    /// [`JoinError::NobodyAnswered`]. With [`Builder::expect`] a majority still founds one. The join also fails, with
    /// [`JoinError::Unreachable`], if members do not reach this node at the address of [`Builder::advertise`].
    pub fn must_join(mut self) -> Self {
        self.options.must_join = true;
        self
    }

    /// Joins as a guest: a node that looks at the cluster and takes no part in it, as the command `devts` does.
    ///
    /// A guest sees the members, gets all events, and can emit and send. It observes no member, counts in no majority, forwards nothing, and
    /// neither gives nor takes a state. Its kind is `devts.guest`. It never starts a cluster: see [`Builder::must_join`]. It learns from the
    /// members that one of them failed, and notices itself that all are gone, in clusters of up to 64 members. Its certificate, if there is one, must not be that of a node.
    pub fn guest(mut self) -> Self {
        self.options.kind = GUEST.into();
        (self.events.snapshot, self.events.restore, self.events.merge) = (None, None, None);
        self.must_join()
    }

    /// How many nodes of this kind the cluster normally has. They found it together, however they are started.
    ///
    /// A node that finds no cluster waits until more than half of the expected nodes see each other. Then the one with the lowest address
    /// founds the cluster, and the others join it. So two halves that cannot reach each other never found two clusters. If too few nodes
    /// start within the join timeout, the join fails with [`JoinError::NoMajority`].
    ///
    /// All nodes of the kind need the same number, and addresses at which the others reach them. Nodes of other kinds need
    /// [`Builder::must_join`].
    ///
    /// ```no_run
    /// # use devts::{Events, Node, Result};
    /// # struct Quiet;
    /// # impl Node for Quiet { fn kind() -> &'static str { "quiet" } fn events(_: &mut Events<Self>) {} }
    /// # async fn run() -> Result {
    /// // The same in three processes, each with its own port.
    /// let node = devts::join("127.0.0.1:2231,127.0.0.1:2232,127.0.0.1:2233", Quiet).bind(2231).expect(3).await?;
    /// # Ok(node.stop().await?) }
    /// ```
    pub fn expect(mut self, nodes: usize) -> Self {
        self.options.expect = Some(nodes);
        self
    }

    /// What the node does while it reaches no majority of the nodes of [`Builder::expect`]. By default it continues.
    pub fn on_minority(mut self, what: OnMinority) -> Self {
        self.options.on_minority = what;
        self
    }

    /// The silence after which a member is removed: 2 s by default, 5 s with [`Profile::Wan`].
    ///
    /// Choose two seconds more than the longest pause of a healthy process, such as a throttled container. After a second of silence
    /// [`crate::Cluster::stats`] shows the member as suspected. The price: when a machine or its network fails, requests to it wait for so
    /// long, and emitters for up to 5 s. A process that ends is still removed at once. Use the same time for all nodes.
    pub fn remove_after(mut self, silence: Duration) -> Self {
        self.options.remove_after = Some(silence);
        self
    }

    /// The name of the cluster, at most 255 bytes.
    ///
    /// A node refuses links of clusters with another name or with none, so two clusters never merge when an address changes hands. If a seed
    /// address leads to another cluster and none leads to a member, the join fails.
    ///
    /// ```
    /// # use devts::{Events, Node, Result};
    /// # struct Quiet;
    /// # impl Node for Quiet { fn kind() -> &'static str { "quiet" } fn events(_: &mut Events<Self>) {} }
    /// # fn main() -> Result { devts::block_on(async {
    /// let orders = devts::join((), Quiet).cluster("orders").await?;
    /// let billing = devts::join(orders.address(), Quiet).cluster("billing").await;
    /// let refused = billing.err().expect("it is another cluster").to_string();
    /// assert!(refused.contains("\"orders\"") && refused.contains("\"billing\""), "{refused}");
    /// # Ok(orders.stop().await?) }) }
    /// ```
    pub fn cluster(mut self, name: impl Into<String>) -> Self {
        self.options.cluster = Some(name.into());
        self
    }

    /// The node's id; random by default.
    ///
    /// A process that starts with the id of a killed one replaces it at once. While the earlier process runs, the new one waits for its end, and
    /// fails with [`JoinError::IdInUse`] at the join timeout.
    pub fn node_id(mut self, id: NodeId) -> Self {
        self.options.id = Some(id);
        self
    }

    /// The address to listen on: `host:port`, or a port of 127.0.0.1. The default is a free port of 127.0.0.1.
    ///
    /// `0.0.0.0` needs [`Builder::advertise`], and every address but loopback needs [`Builder::security`].
    pub fn bind(mut self, address: impl fmt::Display) -> Self {
        self.options.bind = address.to_string();
        self
    }

    /// The address at which others reach this node, if it differs from [`Builder::bind`].
    ///
    /// If a name has several addresses, one of the bound family is chosen. If it does not resolve yet, `join` retries until its timeout. The
    /// member that admits this node dials it there. If that fails or another node answers, this node logs a warning; with
    /// [`Builder::must_join`] the join fails.
    ///
    /// The node keeps resolving the name while it runs, and advertises the new address when that changes. Bind
    /// `0.0.0.0` or `[::]` so that the node also listens there.
    ///
    /// ```no_run
    /// # #[cfg(feature = "tls")] {
    /// # use devts::{Events, Keyring, Node, NodeId, Result};
    /// # struct Quiet;
    /// # impl Node for Quiet { fn kind() -> &'static str { "quiet" } fn events(_: &mut Events<Self>) {} }
    /// # async fn run() -> Result {
    /// let node = devts::join(["a:2233", "b:2233", "c:2233"], Quiet)
    ///     .node_id(NodeId::new(1).expect("not zero"))
    ///     .bind("0.0.0.0:2233").advertise("a:2233")
    ///     .security(Keyring::from_file("cluster.keys")?)
    ///     .must_join()
    ///     .await?;
    /// # Ok(node.stop().await?) } }
    /// ```
    pub fn advertise(mut self, address: impl fmt::Display) -> Self {
        self.options.advertise = Some(address.to_string());
        self
    }

    /// Replaces all settings by a preset, also those of [`Builder::config`] and [`Builder::timeout`].
    pub fn profile(self, profile: Profile) -> Self {
        self.config(profile.into())
    }

    /// Replaces all settings, also that of [`Builder::timeout`].
    pub fn config(mut self, config: Config) -> Self {
        (self.options.config, self.options.timeout) = (config, None);
        self
    }

    /// How long the node may take to join: 30 s by default. A snapshot that makes progress is awaited for longer.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = Some(timeout);
        self
    }

    /// The runtime. The default is tokio inside a tokio context, otherwise smol, if built in.
    pub fn runtime(mut self, runtime: impl Runtime) -> Self {
        self.options.runtime = Some(Arc::new(runtime));
        self
    }

    /// The transport that opens byte streams, instead of the runtime's own.
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.options.transport = Some(Arc::new(transport));
        self
    }

    /// How links are protected: by the keys of a `Keyring`, which all nodes of the cluster need; by `Certificates`, of which each node has its own;
    /// or, with [`crate::Security`], not at all. Without this line a node can only bind loopback addresses.
    pub fn security(mut self, protection: impl Into<Protection>) -> Self {
        self.options.security = Some(protection.into());
        self
    }

    /// Decides which nodes may connect: `Err` refuses one, and its text reaches the refused node, whose `join` fails with
    /// [`crate::Refusal::NotAdmitted`].
    ///
    /// The rule applies to each node that connects directly, in either direction: to joiners, and to members that connect again. Existing
    /// connections stay. Give all nodes the same rule, since a node that one member admits is a member for all. The rule must not block: the
    /// node does nothing else meanwhile.
    ///
    /// It also applies to guests, such as the command `devts`. With the rule below the command needs a certificate with such a name too.
    ///
    /// ```no_run
    /// # #[cfg(feature = "tls")] {
    /// # use devts::{Certificates, Node, Result};
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl Node for Quiet {}
    /// # async fn run() -> Result {
    /// let node = devts::join(["a:2233", "b:2233"], Quiet)
    ///     .bind("0.0.0.0:2233").advertise("a:2233")
    ///     .security(Certificates::from_files("ca.pem", "node.pem", "node.key")?)
    ///     .admit(|peer| if peer.has_name("*.db.example") { Ok(()) } else { Err("only *.db.example".into()) })
    ///     .await?;
    /// # Ok(node.stop().await?) } }
    /// ```
    pub fn admit(mut self, rule: impl Fn(&Peer) -> Result<(), String> + Send + 'static) -> Self {
        self.options.rule = Some(Admission::new(rule));
        self
    }

    /// Keeps the node's state in this directory, so that it survives the end of all processes.
    ///
    /// What a node has emitted is on its disk before others or the caller get to know of the turn.
    pub fn data(mut self, directory: impl Into<PathBuf>) -> Self {
        self.options.data = Some(directory.into());
        self
    }

    /// A value that all members can read with [`crate::Member::info`]; at most 4 KiB.
    pub fn info(mut self, info: &impl Serialize) -> Self {
        self.options.info = encode_info(info);
        self
    }

    /// What the node does when a handler or hook panics.
    pub fn on_panic(mut self, what: OnPanic) -> Self {
        self.options.on_panic = what;
        self
    }
}

impl<N: Node> IntoFuture for Builder<N> {
    type Output = Result<NodeHandle<N>, JoinError>;
    type IntoFuture = BoxFuture<Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let Builder { node, events, turns, options } = self;
        let started = start::start(options, NewNode::new(node, events, turns));
        Box::pin(async { Ok(NodeHandle::new(started.await?)) })
    }
}
