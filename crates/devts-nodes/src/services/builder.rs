//! [`ServicesBuilder`]: collects the settings of [`Services`], and joins its three nodes.

use super::settings::Settings;
use super::{KV_DIRECTORY, STORE_DIRECTORY, Services};
use crate::hub::node::Hub;
use crate::kv::config::KvConfig;
use crate::kv::node::Kv;
use crate::limits::Limits;
use crate::queue::Queues;
use crate::session_policy::SessionPolicy;
use crate::session_policy::running::record_policy;
use devts::__private::ErasedFuture;
use devts::rt::Transport;
use devts::security::{Peer, Protection};
use devts::settings::{OnMinority, Profile};
use devts::{Builder, Config, NodeHandle, NodeId, Process};
use devts_store::__private::store_in_process;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Sets an option of the first of the three nodes.
type FirstNodeOption = Box<dyn FnOnce(Builder<Kv>) -> Builder<Kv> + Send>;

/// The settings of [`Services`]. Created by [`Services::builder`].
///
/// The methods can be called in any order, and override the [variables](Process::from_env) of the process.
/// Give all instances the same settings, apart from their addresses and ids. A rolling upgrade can switch
/// between [`Services::start`], this builder and [`Services::from_parts`].
///
/// A rolling upgrade can also change the capacities and the profile.
///
/// # Examples
///
/// ```
/// use devts::settings::Profile;
/// use devts_nodes::{KvConfig, Limits, Services};
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// let process = devts::Process::temporary()?;
/// let limits = Limits { entries: 5_000_000, bytes: 1 << 30 };
/// let services = Services::builder()
///     .profile(Profile::Wan)
///     .kv_config(KvConfig { limits, ..KvConfig::default() })
///     .rate_limit_capacity(10_000_000)
///     .start(&process)
///     .await?;
/// # process.stop().await }) }
/// ```
#[derive(Default)]
#[must_use = "no node joins until `start` is awaited"]
pub struct ServicesBuilder {
    settings: Settings,
    hub: Hub,
    sessions: SessionPolicy,
    first_node: Vec<FirstNodeOption>,
}

/// # Capacities
impl ServicesBuilder {
    /// Sets the limits and the other settings of [`Services::kv`], and of the maps from
    /// [`Services::join_map`]. Each map has these limits to itself.
    ///
    /// The sessions take their default [capacity](Self::session_capacity) from these limits too, so check how
    /// much memory an instance then needs.
    pub fn kv_config(mut self, config: KvConfig) -> Self {
        self.settings.kv = config;
        self
    }

    /// Sets the maximum number and total size of the sessions. See `SessionStore::capacity`.
    ///
    /// An instance without the feature `sessions` replicates the sessions too, so give it the same capacity.
    pub fn session_capacity(mut self, limits: Limits) -> Self {
        self.sessions.capacity = Some(limits);
        self
    }

    /// Sets how many rate limit keys this instance can store. See [`Hub::rate_limit_capacity`].
    pub fn rate_limit_capacity(mut self, keys: usize) -> Self {
        self.hub = self.hub.rate_limit_capacity(keys);
        self
    }
}

/// # Settings of all nodes
///
/// These apply to the three nodes and to the maps from [`Services::join_map`]. If the services are the first
/// nodes of their process, your own nodes [inherit](Process::join) them too.
impl ServicesBuilder {
    /// Selects the timeouts for the network between the instances, in place of [`config`](Self::config).
    ///
    /// [`Profile::Wan`] also doubles the store's election timeout and the default timeout of rate limiters.
    pub fn profile(self, profile: Profile) -> Self {
        self.config(profile.into())
    }

    /// Sets all limits and timeouts of the nodes, in place of a [`profile`](Self::profile).
    pub fn config(mut self, config: Config) -> Self {
        self.settings.config = Some(config);
        self
    }

    /// Sets how long an instance may be unresponsive before it is removed. See [`Builder::remove_after`].
    pub fn remove_after(mut self, silence: Duration) -> Self {
        self.settings.remove_after = Some(silence);
        self
    }

    /// Sets how long each node may take to join. See [`Builder::timeout`].
    pub fn join_timeout(mut self, timeout: Duration) -> Self {
        self.settings.join_timeout = Some(timeout);
        self
    }

    /// Sets the smallest number of instances, which is also the number of the store's voters, in place of
    /// `DEVTS_EXPECT`. See [`Builder::expect`].
    pub fn expect(mut self, instances: usize) -> Self {
        self.settings.expect = Some(instances);
        self
    }

    /// Sets whether the map and the store may start empty, in place of `devts init`. See
    /// [`Builder::bootstrap`].
    pub fn bootstrap(mut self, is_allowed: bool) -> Self {
        self.settings.bootstrap = Some(is_allowed);
        self
    }

    /// Sets whether the instance starts without a majority, in place of `DEVTS_START_ALONE`. See
    /// [`Builder::start_alone`].
    pub fn start_alone(mut self, is_allowed: bool) -> Self {
        self.settings.start_alone = Some(is_allowed);
        self
    }

    /// Sets whether the instance may become a voter, in place of `DEVTS_VOTE`. See [`Builder::vote`].
    pub fn vote(mut self, is_allowed: bool) -> Self {
        self.settings.vote = Some(is_allowed);
        self
    }

    /// Sets the zone of the instance, in place of `DEVTS_ZONE`. See [`Builder::zone`].
    pub fn zone(mut self, name: impl Into<String>) -> Self {
        self.settings.zone = Some(name.into());
        self
    }

    /// Sets whether the instance gives up duties while it is slow or hangs, in place of `DEVTS_HEALTH`. See
    /// [`Builder::enforce_health`].
    pub fn enforce_health(mut self, is_enforced: bool) -> Self {
        self.settings.enforce_health = Some(is_enforced);
        self
    }

    /// Skips these commands, in addition to those in `DEVTS_SKIP`. See [`Builder::skip_commands`].
    pub fn skip_commands(mut self, ids: impl IntoIterator<Item = u64>) -> Self {
        self.settings.skip.extend(ids);
        self
    }

    /// Sets what the instance does when it cannot reach a majority. See [`Builder::on_minority`].
    pub fn on_minority(self, what: OnMinority) -> Self {
        // One node is enough, because `Process::run_until` stops the others with it.
        self.with_first_node(move |node| node.on_minority(what))
    }
}

/// # Address and security
///
/// All nodes of a process share these settings. If you join a node of your own before the services, set them
/// on that node instead.
impl ServicesBuilder {
    /// Sets the name of the cluster, in place of `DEVTS_CLUSTER`. See [`Builder::cluster`].
    pub fn cluster(self, name: impl Into<String>) -> Self {
        let name = name.into();
        self.with_first_node(|node| node.cluster(name))
    }

    /// Sets the address to listen on, in place of `DEVTS_BIND`. See [`Builder::bind`].
    pub fn bind(self, address: impl fmt::Display) -> Self {
        let address = address.to_string();
        self.with_first_node(|node| node.bind(address))
    }

    /// Sets the address that the other instances dial, in place of `DEVTS_ADVERTISE`. See
    /// [`Builder::advertise`].
    pub fn advertise(self, address: impl fmt::Display) -> Self {
        let address = address.to_string();
        self.with_first_node(|node| node.advertise(address))
    }

    /// Sets the key or the certificates, in place of their variables. See [`Builder::security`].
    pub fn security(self, protection: impl Into<Protection>) -> Self {
        let protection: Protection = protection.into();
        self.with_first_node(|node| node.security(protection))
    }

    /// Sets a rule that decides which nodes may connect. See [`Builder::admit`].
    pub fn admit(self, rule: impl Fn(&Peer) -> Result<(), String> + Send + 'static) -> Self {
        self.with_first_node(|node| node.admit(rule))
    }

    /// Sets a custom transport for the connections. See [`Builder::transport`].
    pub fn transport(self, transport: impl Transport) -> Self {
        self.with_first_node(|node| node.transport(transport))
    }

    /// Sets the id of the instance's first node. See [`Builder::node_id`].
    pub fn node_id(self, id: NodeId) -> Self {
        self.with_first_node(move |node| node.node_id(id))
    }

    fn with_first_node(mut self, option: impl FnOnce(Builder<Kv>) -> Builder<Kv> + Send + 'static) -> Self {
        self.first_node.push(Box::new(option));
        self
    }
}

/// # Starting
impl ServicesBuilder {
    /// Starts the services with these settings, like [`Services::start`].
    ///
    /// # Errors
    ///
    /// The same as [`Services::start`]. An invalid setting is a
    /// [`JoinError::Config`](devts::errors::JoinError::Config) that names it.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the nodes that have already joined running. [`Process::stop`] stops them.
    pub async fn start(self, process: &Process) -> devts::Result<Services> {
        self.join_nodes(process).await
    }

    #[inline(never)]
    fn join_nodes(self, process: &Process) -> ErasedFuture<'_, devts::Result<Services>> {
        ErasedFuture::new(async move {
            let ServicesBuilder { settings, hub, sessions, first_node } = self;
            // A problem with the data directory is found before the other instances see a new member.
            let kv_directory = process.path(KV_DIRECTORY)?;
            let neighbours = vec![process.data_dir()?, kv_directory.clone()];
            let store = store_in_process::<Queues>(process, STORE_DIRECTORY, neighbours)?;

            // Sessions arrive from the disk and from other instances while the node joins.
            let mut kv = Kv::new(settings.kv.clone());
            sessions.install(&mut kv, None);

            // The order must never change, because all instances must found a cluster with the same kind of
            // node. The `Kv` is first so that a service which already runs one can move here in a rolling
            // upgrade. The store is last so that it stops first: work under its leases can use the other two
            // until it ends.
            let kv = settings.join(process, kv).data(kv_directory);
            let kv = first_node.into_iter().fold(kv, |kv, option| option(kv)).await?;
            record_policy(&kv, sessions);
            let hub = stop_on_error(&kv, settings.join(process, hub).await).await?;
            let store = stop_on_error(&hub, settings.join(process, store).await).await;
            let store = stop_on_error(&kv, store).await?;
            let services = Services::from_parts(kv.into(), hub.into(), store.into());
            Ok(Services { settings: Arc::new(settings), ..services })
        })
    }
}

impl fmt::Debug for ServicesBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServicesBuilder").field("settings", &self.settings).finish_non_exhaustive()
    }
}

/// Stops `node` if a later node has failed to join, and passes the result on.
async fn stop_on_error<N: devts::Node, T, E>(node: &NodeHandle<N>, joined: Result<T, E>) -> Result<T, E> {
    if joined.is_err() {
        // The caller needs the error of the join. If `node` has failed too, it has logged why.
        _ = node.stop().await;
    }
    joined
}
