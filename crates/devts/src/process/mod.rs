//! Several nodes in one process, with one port, one data directory and one set of settings.
//!
//! Start with [`Process`]. The other items are its errors, and helpers for tools that read the same
//! environment variables.

mod data;
mod early_signal;
mod env;
mod guest;
mod memory;
mod nodes;
mod readiness;
mod running;
pub(crate) mod settings;
mod spelling;
mod stop_order;
mod supervisor;
mod systemd;

pub use env::{EnvError, security_from_env, variable};
pub use readiness::NotReady;
pub use running::Outcome;
pub use settings::seeds_from_env;

use crate::api::node::Node;
use crate::api::setting::Setting;
use crate::driver::links::port::Port;
use crate::node_core::Core;
use crate::start::builder::{Builder, Starter, join};
use crate::start::inherited::Inherited;
use crate::start::seeds::ToSeeds;
use crate::start::unjoined::Unjoined;
use crate::sync::latch::Latch;
use crate::sync::lock;
use crate::sync::oneshot::Sender;
use devts_rt::Runtime;
use env::Variables;
pub(crate) use settings::Settings;
use std::ffi::OsString;
use std::fmt;
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

/// One instance of a service: its nodes share a port, a data directory and their settings.
///
/// ```no_run
/// # struct Orders;
/// # #[devts::node("orders")] impl devts::Node for Orders {}
/// # struct Chat;
/// # #[devts::node("chat")] impl devts::Node for Chat {}
/// # async fn serve(_: devts::NodeHandle<Orders>, _: devts::NodeHandle<Chat>) -> std::io::Result<()> { Ok(())
/// }
/// # async fn run() -> devts::Result {
/// let process = devts::Process::from_env()?;
/// let orders = process.join(Orders).await?;
/// let chat = process.join(Chat).await?;
/// process.run_until(serve(orders, chat)).await
/// # }
/// ```
///
/// Without any environment variable this program runs alone, and admits no other program to its port. With
/// the variables of [`Process::from_env`], the same program is one instance of a cluster.
///
/// Each node remains a member with its own id, mailbox and journal, so a slow handler in one node delays
/// only the emitters of its own kind, and of events that it handles or follows. Members that share an address
/// are shown and counted as one instance.
///
/// The nodes have separate views, so one may see an event or a membership change before another does. The
/// port stays open until the last node has stopped, regardless of the order in which the nodes stop.
///
/// A `Process` is cheap to clone. Dropping it does not stop its nodes.
///
/// | To | Use |
/// |---|---|
/// | create it for a program, a library or a test | [`from_env`](Process::from_env), [`new`](Process::new), [`temporary`](Process::temporary) |
/// | start a node | [`join`](Process::join) |
/// | give a node a directory | [`path`](Process::path), or for a store [`disk`](Process::disk) |
/// | answer the probe of a load balancer | [`can_serve`](Process::can_serve) |
/// | run until a stop signal | [`run_until`](Process::run_until), with [`shutdown_signal`](Process::shutdown_signal) for a server |
/// | stop now | [`stop`](Process::stop) |
///
/// # Moving from one port per node
///
/// A program that calls [`join`] for each of its nodes has a port per node. You can move it to a `Process`
/// with a rolling upgrade, because instances of both forms can share a cluster.
///
/// 1. In the new version, join the same kind of node first as before, and keep the cluster name.
/// 2. Keep each node's existing directory, and its `node_id` if it has one. Use [`Process::path`] only where
///    it yields the same path as before.
/// 3. Set `DEVTS_BIND` and `DEVTS_ADVERTISE` to the first node's previous addresses, so that the seed
///    addresses stay valid.
/// 4. Upgrade one instance at a time.
/// 5. Close the other ports in the firewall once you no longer need to roll back.
///
/// If nodes that had a bound certificate each start to share one, the later nodes get derived ids. A data
/// directory records its node's id, so create an empty file `take-over` in the directory of each such node.
/// To keep the existing ids instead, list one URI for each node in the machine's certificate, and give each
/// node its id with [`Builder::node_id`].
#[derive(Clone)]
pub struct Process(Arc<Shared>);

struct Shared {
    port: Arc<Port>,
    unjoined: Arc<Unjoined>,
    /// Held during each join, because a node inherits its settings from the nodes before it.
    join_order: futures_util::lock::Mutex<()>,
    state: Mutex<State>,
    /// Set by a stop signal that arrives before [`Process::run_until`] listens.
    early_signal: Latch,
    catches_early_signal: Once,
    /// Set by [`Process::drain`].
    drain: Latch,
    /// Completes [`Process::shutdown_signal`].
    shutdown: Latch,
}

struct State {
    settings: Settings,
    /// The settings of the first node, once it has joined.
    inherited: Option<Inherited>,
    /// The nodes in the order in which they joined.
    nodes: Vec<Arc<Core>>,
    /// The number of joins that have been started and have not completed.
    joins: usize,
    /// Notified when another node has joined.
    on_join: Vec<Sender<()>>,
    is_stopping: bool,
}

/// # Creating a process, and starting its nodes
impl Process {
    /// Creates a process from the `DEVTS_*` environment variables.
    ///
    /// | variable | meaning | default |
    /// |---|---|---|
    /// | `DEVTS_SEEDS` | addresses of the instances, such as `a:2233,b:2233,c:2233`; it may include this one | none: the process runs alone |
    /// | `DEVTS_EXPECT` | the smallest number of instances; see [`Builder::expect`] | 1 without seeds, key and advertised address, otherwise none |
    /// | `DEVTS_ADVERTISE` | the address at which the others reach this instance, or `auto` for the local address that leads to the seeds | the bound address, with `$HOSTNAME` in place of an unspecified one |
    /// | `DEVTS_BIND` | the address to listen on | port 2233 of all interfaces with a key or certificate, otherwise loopback |
    /// | `DEVTS_KEY_FILE` or `DEVTS_KEYS` | the file with the cluster key, or the key itself | plaintext, on loopback only |
    /// | `DEVTS_CA_FILE`, `DEVTS_CERT_FILE`, `DEVTS_CERT_KEY_FILE` | PEM files, as an alternative to a key | none |
    /// | `DEVTS_CLUSTER` | the cluster name; see [`Builder::cluster`] | none |
    /// | `DEVTS_DATA` | the directory for [`Process::path`]; with a key or certificate, it must exist | `devts-data` without seeds, key and certificate, otherwise none |
    /// | `DEVTS_START_ALONE` | `true` starts without a majority; see [`Builder::start_alone`] | `false` |
    /// | `DEVTS_VOTE` | `never` makes the instance a non-voter in its stores; see [`Builder::vote`] | `auto` |
    /// | `DEVTS_ZONE` | the zone of the instance, such as `eu-west-1a`; see [`Builder::zone`] | none |
    /// | `DEVTS_HEALTH` | `report` keeps a slow or hung instance in service; see [`Builder::enforce_health`] | `enforce` |
    /// | `DEVTS_SKIP` | the ids of commands that no store applies; see [`Builder::skip_commands`] | none |
    ///
    /// Surrounding whitespace and quotes are removed, and an empty value counts as unset. A host without a
    /// port means port 2233, and a leading `~/` in a path means the home directory. Paths are otherwise
    /// literal. An unknown `DEVTS_*` variable is logged as a warning.
    ///
    /// A process created this way also integrates with its supervisor: [`Process::run_until`] handles
    /// ctrl-c and `SIGTERM`, and notifies systemd if `NOTIFY_SOCKET` is set. It logs a warning from 80 % of
    /// its container's memory limit on.
    ///
    /// # Signals before `run_until`
    ///
    /// Once a node has joined, `SIGTERM` [drains](Process::drain) the process. A pending or later
    /// join stops all nodes and fails with [`JoinError::Stopped`](crate::errors::JoinError::Stopped), and
    /// `run_until` stops them without running its server. If the program is stuck, or never calls
    /// `run_until`, its nodes are stopped 5 s after the [drain timeout](Process::with_drain_timeout), and the
    /// signal then terminates it.
    ///
    /// Ctrl-c, and `SIGTERM` before the first node has joined, terminate the program at once. In process 1 of
    /// a container, which the kernel protects from that, they have the effect described above.
    ///
    /// To handle signals yourself, call [`ctrl_c`](crate::ctrl_c), or call [`Process::drain`] when your
    /// handler receives the signal. On Linux, it is enough to install your handler before this call. The
    /// documentation of `ctrl_c` says what takes the place of `SIGTERM` on Windows.
    ///
    /// # Errors
    ///
    /// Returns an error that names the variable if a value is invalid, if two variables contradict each
    /// other, or if `DEVTS_VOTE=never` has a misspelled name. The data directory is checked only when
    /// [`Process::data_dir`] or [`Process::path`] is called, because a guest needs none.
    pub fn from_env() -> Result<Process, EnvError> {
        let settings = Settings::read(&Variables::of_process())?;
        systemd::limit_startup();
        let process = Process::with_settings(Settings { is_supervised: true, ..settings });
        if std::process::id() == 1 {
            process.catch_early_signal(); // the kernel drops the signals for which process 1 has no handler
        }
        Ok(process)
    }

    /// Creates a process from the variables of [`Process::from_env`], given as name-value pairs.
    ///
    /// Use it in tests, or for settings from a file. It neither handles signals nor notifies systemd.
    ///
    /// ```
    /// let process = devts::Process::from_vars([("DEVTS_DATA", "/var/lib/shop")])?;
    /// assert_eq!(process.data_dir()?, std::path::Path::new("/var/lib/shop"));
    /// # devts::Result::Ok(())
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`Process::from_env`].
    pub fn from_vars(
        variables: impl IntoIterator<Item = (impl Into<OsString>, impl Into<OsString>)>,
    ) -> Result<Process, EnvError> {
        let variables = variables.into_iter().map(|(name, value)| (name.into(), value.into()));
        Ok(Process::with_settings(Settings::read(&variables.collect())?))
    }

    /// Creates a process that is configured in code, as a library that embeds devts needs it.
    ///
    /// Set the data directory with [`Process::with_data`], and everything else on the [`Builder`] of the
    /// first node. Errors and log lines name those methods instead of variables. The process neither handles
    /// signals nor notifies systemd.
    ///
    /// It ignores the environment, except for `DEVTS_SKIP`. With that variable, an operator can get a store
    /// [past a failing command](Builder::skip_commands) without a new binary. An invalid value is logged and
    /// ignored.
    ///
    /// ```
    /// # struct Orders;
    /// # #[devts::node("orders")] impl devts::Node for Orders {}
    /// # struct Chat;
    /// # #[devts::node("chat")] impl devts::Node for Chat {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let process = devts::Process::new(());
    /// let orders = process.join(Orders).cluster("shop").await?;
    /// let chat = process.join(Chat).await?;
    /// assert_eq!(chat.address(), orders.address());
    /// process.stop().await
    /// # }) }
    /// ```
    pub fn new(seeds: impl ToSeeds) -> Process {
        Process::with_settings(Settings::new(seeds.to_seeds()))
    }

    pub(crate) fn with_settings(settings: Settings) -> Process {
        let state = State {
            settings,
            inherited: None,
            nodes: Vec::new(),
            joins: 0,
            on_join: Vec::new(),
            is_stopping: false,
        };
        Process(Arc::new(Shared {
            port: Arc::default(),
            unjoined: Arc::default(),
            join_order: futures_util::lock::Mutex::new(()),
            state: Mutex::new(state),
            early_signal: Latch::default(),
            catches_early_signal: Once::new(),
            drain: Latch::default(),
            shutdown: Latch::default(),
        }))
    }

    /// Sets how long [`Process::run_until`] keeps serving after ctrl-c or `SIGTERM`.
    ///
    /// The default is 5 s, or 1 s for a process that runs alone.
    #[must_use]
    pub fn with_drain_timeout(self, timeout: Duration) -> Process {
        lock(&self.0.state).settings.drain_timeout = timeout;
        self
    }

    /// Sets the runtime of all nodes and of the data directory, such as a machine of the simulator. See
    /// [`Builder::runtime`] for the default.
    #[must_use]
    pub fn with_runtime(self, runtime: impl Runtime) -> Process {
        lock(&self.0.state).settings.runtime = Some(Arc::new(runtime));
        self
    }

    /// Returns a builder that starts a node in this process when it is awaited.
    ///
    /// The first node opens the port and joins the cluster through the seed addresses. Options on its builder
    /// override the environment. All instances should start the same kind of node first, because a new
    /// cluster is founded by a quorum of one kind.
    ///
    /// Later nodes join through the first, and inherit its address, cluster name, security, admission rule,
    /// runtime, [`Config`](crate::Config) and expected number of instances. The node id, data directory,
    /// info, and the policies for panics and minorities belong to each node.
    ///
    /// Nodes join one at a time, so a `joined` hook must not wait for a later node of its process.
    ///
    /// # Errors
    ///
    /// Awaiting the builder can fail with the [errors of any node](Builder#errors). It also returns
    /// [`JoinError::Config`](crate::errors::JoinError::Config) if a later node sets an address, cluster name,
    /// security or admission rule of its own, and [`JoinError::Stopped`](crate::errors::JoinError::Stopped)
    /// if the process is stopping. The nodes that have already joined keep running.
    ///
    /// # Cancel safety
    ///
    /// Dropping the join future stops the node that was joining, and no other. [`Process::stop`] waits for
    /// it.
    pub fn join<N: Node>(&self, node: N) -> Builder<N> {
        join((), node).started_by(self.starter())
    }

    #[inline(never)] // so that the start of a node is compiled in this crate
    fn starter(&self) -> Starter {
        let process = self.clone();
        Box::new(move |options, node| {
            Box::pin(
                async move { process.join_unless_signalled(process.clone().start_node(options, node)).await },
            )
        })
    }

    /// Returns whether all nodes have stopped, so that the port is free.
    #[cfg(feature = "sim")]
    pub(crate) fn has_stopped(&self) -> bool {
        self.nodes().iter().all(|node| node.has_stopped())
    }

    /// Returns the number of instances in the view of the node that sees the fewest.
    #[cfg(feature = "sim")]
    pub(crate) fn fewest_visible_instances(&self) -> usize {
        self.nodes().iter().map(|node| node.views.view().instances().len()).min().unwrap_or(0)
    }

    /// Returns the nodes in join order, except those that have stopped on request.
    fn nodes(&self) -> Vec<Arc<Core>> {
        let nodes = lock(&self.0.state).nodes.clone();
        nodes.into_iter().filter(|node| !node.has_stopped_on_request()).collect()
    }
}

impl Setting {
    /// Returns the name for a message of a process that has no node yet.
    pub fn name_in(self, process: &Process) -> &'static str {
        self.name(lock(&process.0.state).settings.has_variables)
    }
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = self.nodes();
        let kinds: Vec<&str> = nodes.iter().map(|node| node.kind.as_str()).collect();
        f.debug_struct("Process").field("nodes", &kinds).finish_non_exhaustive()
    }
}
