//! [`Services`]: starts the three nodes that a web service needs, and delegates to their handles.

mod builder;
mod settings;

pub use builder::ServicesBuilder;

use crate::backup::Backups;
use crate::hub::error::HubError;
use crate::hub_handle::HubHandle;
use crate::kv::config::KvConfig;
use crate::kv::handle::KvHandle;
use crate::kv::node::Kv;
use crate::presence::Presence;
use crate::queue::{Queue, Queues, QueuesHandle};
use crate::rate_limit::RateLimiter;
use crate::session_policy::running::ensure_policy;
#[cfg(feature = "sessions")]
use crate::sessions::SessionStore;
use crate::topics::Subscription;
use devts::__private::ErasedFuture;
use devts::Process;
use devts_store::{LeaseBuilder, StoreHandle};
use serde::Serialize;
use serde::de::DeserializeOwned;
use settings::Settings;
use std::sync::Arc;
use std::time::Duration;

// The directory names must never change, because a new name is an empty disk.
const KV_DIRECTORY: &str = "kv";
/// Not `store`, which programs commonly use for a store with their own state machine.
const STORE_DIRECTORY: &str = "queues";

/// Sessions, rate limits, presence, topics, job queues and leases for one instance of a service. Cheap to
/// clone.
///
/// | methods | node | needs a quorum | survives a restart of all instances |
/// |---|---|---|---|
/// | `sessions`, [`kv`](Services::kv), [`join_map`](Services::join_map) | [`Kv`] | no, but sessions need half of the instances | yes |
/// | [`rate_limiter`](Services::rate_limiter), [`presence`](Services::presence), [`subscribe`](Services::subscribe), [`publish`](Services::publish) | [`Hub`](crate::Hub) | no | no |
/// | [`queue`](Services::queue), [`lease`](Services::lease), [`store`](Services::store) | [`Store`](crate::store::Store) with [`Queues`] | yes | yes |
///
/// If you need only some services, join just their nodes. `SessionStore`, [`HubHandle`] and [`QueuesHandle`]
/// offer the same functions, and a process that runs only a `Hub` needs no data directory.
///
/// # Adding the services to a running cluster
///
/// - The kind of the first node of a process must not change. Unless that is a `Kv`, call [`Services::start`]
///   after you have joined your first node, and set the address and the security on that node.
/// - All unnamed `Kv` nodes of a cluster form one map, so replace your own `Kv` with [`Services::kv`]. If it
///   has a directory other than `kv`, join the other two nodes yourself, and combine all three with
///   [`Services::from_parts`].
/// - The store is new to the cluster, and is separate from a `Store` that you already run. Leave existing
///   schedules on their store. Leases of the same name in two stores do not exclude each other, so moving a
///   schedule in a rolling upgrade could run its job twice.
///
/// # Examples
///
/// ```no_run
/// use devts_nodes::Services;
/// use std::time::Duration;
///
/// # async fn example() -> devts::Result {
/// let process = devts::Process::from_env()?;
/// let services = Services::start(&process).await?;
///
/// let mails = services.queue::<String>("mail");
/// mails.workers(4, async |to| println!("sending to {to}"));
/// if services.rate_limiter("signup", 5, Duration::from_secs(60)).check("ada").await?.is_allowed() {
///     mails.push("ada@example.com".into()).await?;
/// }
/// process.run_until(std::future::pending::<()>()).await // or your HTTP server
/// # }
/// ```
///
/// [`Services::builder`] changes the settings. In a test, pass [`Process::temporary`], or the process that
/// the simulator provides. A script that only pushes jobs is not an instance, and uses
/// [`RemoteQueues::connect`](crate::queue::RemoteQueues::connect) instead.
#[derive(Clone, Debug)]
pub struct Services {
    /// Shared, because web frameworks clone their state several times for each request.
    handles: Arc<Handles>,
    settings: Arc<Settings>,
}

#[derive(Debug)]
struct Handles {
    kv: KvHandle,
    hub: HubHandle,
    queues: QueuesHandle,
}

/// # Starting
impl Services {
    /// Joins a [`Kv`], a [`Hub`](crate::Hub) and a [`Store`](crate::store::Store) with [`Queues`], with the
    /// default settings.
    ///
    /// Call it once per process, and before you join the nodes that use it. The data is kept in the
    /// subdirectories `kv` and `queues` of the [data directory](Process::path). See the
    /// [example](Services#examples).
    ///
    /// Each node [receives only the events of its own kind](devts::Builder::events_from), so your events cost
    /// these nodes nothing. [`follow`](devts::Cluster::follow) on one of them still yields your events.
    ///
    /// A slow handler in one of your nodes does not delay the services.
    ///
    /// Like any join, the call waits until it reaches a running cluster, or until a majority of the expected
    /// instances has started. It does not wait for the store's quorum, so that a rolling upgrade can add the
    /// services to one instance at a time. [`Process::ready`] reports whether the store can serve.
    ///
    /// # Errors
    ///
    /// Fails if the process has no usable data directory, or with the [`JoinError`](devts::errors::JoinError)
    /// of a node. The nodes that this call has started are stopped first, so the call can be retried.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the nodes that have already joined running. [`Process::stop`] stops them.
    pub async fn start(process: &Process) -> devts::Result<Services> {
        Services::builder().start(process).await
    }

    /// Returns a builder, to start the services with other settings. See [`ServicesBuilder`] for an example.
    pub fn builder() -> ServicesBuilder {
        ServicesBuilder::default()
    }

    /// Combines nodes that you have joined yourself, such as a `Kv` whose data is already in another
    /// directory. To change settings, use [`Services::builder`] instead.
    ///
    /// These are the nodes of [`Services::start`], so a rolling upgrade can switch between the two:
    ///
    /// ```no_run
    /// use devts_nodes::{Hub, Kv, Services, queue::Queues, store::Store};
    ///
    /// # async fn example(process: devts::Process) -> devts::Result {
    /// let kv = process.join(Kv::default()).data(process.path("kv")?).await?;
    /// let hub = process.join(Hub::default()).await?;
    /// let store = Store::on(process.disk("queues")?).machine::<Queues>();
    /// let store = process.join(store).await?;
    /// let services = Services::from_parts(kv.into(), hub.into(), store.into());
    /// # Ok(()) }
    /// ```
    pub fn from_parts(kv: KvHandle, hub: HubHandle, queues: QueuesHandle) -> Services {
        // A `Kv` that the caller has joined has no policy for sessions yet.
        ensure_policy(&kv);
        // This starts the gauges and the migration of sessions, also on an instance that serves no requests.
        #[cfg(feature = "sessions")]
        drop(SessionStore::new(kv.clone()));
        Services { handles: Arc::new(Handles { kv, hub, queues }), settings: Arc::default() }
    }
}

/// # Sessions and rate limits
impl Services {
    /// Returns a store for `tower-sessions`. See [`SessionStore`] for the guarantees.
    ///
    /// ```
    /// fn app(services: &devts_nodes::Services) -> axum::Router {
    ///     axum::Router::new().layer(tower_sessions::SessionManagerLayer::new(services.sessions()))
    /// }
    /// ```
    #[cfg(feature = "sessions")]
    #[cfg_attr(docsrs, doc(cfg(feature = "sessions")))]
    #[must_use]
    pub fn sessions(&self) -> SessionStore {
        SessionStore::new(self.handles.kv.clone())
    }

    /// Returns a limiter that allows each key a burst of `limit` checks, and then `limit` per `period`, on
    /// all instances together. See [`RateLimiter`] for the guarantees and an example.
    #[must_use]
    pub fn rate_limiter(&self, name: impl Into<String>, limit: u32, period: Duration) -> RateLimiter {
        self.handles.hub.rate_limiter(name, limit, period)
    }
}

/// # Presence and topics
impl Services {
    /// Returns who is present in a topic, on all instances. See [`Presence`] for an example.
    #[must_use]
    pub fn presence(&self, topic: impl AsRef<str>) -> Presence {
        self.handles.hub.presence(topic)
    }

    /// Subscribes to the messages that are published to `topic` from now on, on any instance. See
    /// [`Subscription`] for the guarantees and an example.
    pub fn subscribe<T>(&self, topic: impl AsRef<str>) -> Subscription<T>
    where
        T: DeserializeOwned + Clone + Send + Sync + 'static,
    {
        self.handles.hub.subscribe(topic)
    }

    /// Like [`subscribe`](Services::subscribe), but returns the error for an invalid topic.
    ///
    /// # Errors
    ///
    /// The same as [`HubHandle::try_subscribe`], which has an example.
    pub fn try_subscribe<T>(&self, topic: impl AsRef<str>) -> Result<Subscription<T>, HubError>
    where
        T: DeserializeOwned + Clone + Send + Sync + 'static,
    {
        self.handles.hub.try_subscribe(topic)
    }

    /// Publishes a message to the subscribers of `topic` on all instances, including this one.
    ///
    /// ```no_run
    /// # async fn example(services: devts_nodes::Services) -> devts::Result {
    /// services.publish("prices/changed", String::from("tea")).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`HubHandle::publish`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the message is either published as usual or not at all.
    pub async fn publish<T>(&self, topic: impl AsRef<str>, message: T) -> Result<(), HubError>
    where
        T: Serialize + DeserializeOwned,
    {
        self.handles.hub.publish(topic, message).await
    }
}

/// # Jobs and schedules
impl Services {
    /// Returns the durable job queue with this name. See [`Queue`] for an example.
    #[must_use]
    pub fn queue<T>(&self, name: impl Into<String>) -> Queue<T> {
        self.handles.queues.queue(name)
    }

    /// Returns the handle to all queues, for their statistics and dead letters.
    pub fn queues(&self) -> &QueuesHandle {
        &self.handles.queues
    }

    /// Returns a lease, for work or a schedule that must run on one instance at a time.
    ///
    /// ```no_run
    /// # fn example(services: devts_nodes::Services) -> devts::Result {
    /// services.lease("report").schedule("0 3 * * *", "Europe/Berlin")?.spawn(async |_lease, due| {
    ///     println!("writing the report for {due:.10}");
    ///     Ok(())
    /// });
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn lease(&self, name: &str) -> LeaseBuilder<Queues> {
        self.store().lease(name)
    }
}

/// # Maps
impl Services {
    /// Returns the eventually consistent map.
    ///
    /// The prefixes `session/` and `sessions/` are [reserved](Kv::reserve_prefix) for the sessions. Reads
    /// leave those keys out, and writes to them fail.
    pub fn kv(&self) -> &KvHandle {
        &self.handles.kv
    }

    /// Joins a further eventually consistent map, which is independent of [`kv`](Services::kv) and of the
    /// maps with other names.
    ///
    /// Call it once per name at startup, on every instance, and keep the handle. The map is a [`Kv`] node of
    /// the kind `kv#NAME`, and keeps its data in the subdirectory `kv#NAME` of the
    /// [data directory](Process::path). A name has 1 to 64 ASCII letters, digits, `_`, `.` or `-`. Never
    /// change it, because a new name is an empty map. The map has the settings of the
    /// [builder](Services::builder).
    ///
    /// A rolling upgrade can add a map, and backups include every map. `devts kv scan ADDRESS --map NAME`
    /// lists its keys. A map adds a member to the cluster for each instance, so use a few maps with fixed
    /// names, and key prefixes for anything that grows, such as tenants.
    ///
    /// # Examples
    ///
    /// ```
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let process = devts::Process::temporary()?;
    /// let services = devts_nodes::Services::start(&process).await?;
    /// let carts = services.join_map(&process, "carts").await?;
    ///
    /// carts.put("ada", "tea").await?;
    /// assert_eq!(services.kv().get("ada").await?, None);
    /// # process.stop().await }) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid, if the process already has a map with this name, or with the
    /// [`JoinError`](devts::errors::JoinError) of the node. The other nodes of the process keep running.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future stops the map's node, and no other.
    // This takes `self` so that a map cannot become the first node of its process, whose kind must not
    // change.
    pub async fn join_map(&self, process: &Process, name: &str) -> devts::Result<KvHandle> {
        self.join_map_with(process, name, self.settings.kv.clone()).await
    }

    /// Like [`join_map`](Services::join_map), for a map with limits of its own.
    ///
    /// # Errors
    ///
    /// The same as [`join_map`](Services::join_map).
    pub async fn join_map_with(
        &self,
        process: &Process,
        name: &str,
        config: KvConfig,
    ) -> devts::Result<KvHandle> {
        self.join_named_map(process, name, config).await
    }

    #[inline(never)]
    fn join_named_map<'a>(
        &'a self,
        process: &'a Process,
        name: &'a str,
        config: KvConfig,
    ) -> ErasedFuture<'a, devts::Result<KvHandle>> {
        ErasedFuture::new(async move {
            // One path component with a prefix, so that even the name `..` cannot reach another node's
            // directory. `Process::path` would create it before the join has checked the name.
            let directory = process.data_dir()?.join(format!("{KV_DIRECTORY}#{name}"));
            Ok(self.settings.join(process, Kv::new(config)).name(name).data(directory).await?.into())
        })
    }
}

/// # Backups, and the other nodes
impl Services {
    /// Returns a client that backs up and restores every map and store of the cluster. See
    /// [`Backups`] for an example.
    #[must_use]
    pub fn backups(&self) -> Backups {
        Backups::new(self.handles.kv.node())
    }

    /// Returns the hub, which runs the rate limits, presence and topics.
    pub fn hub(&self) -> &HubHandle {
        &self.handles.hub
    }

    /// Returns the store, whose linearizable map is free for your own keys.
    pub fn store(&self) -> &StoreHandle<Queues> {
        self.handles.queues.store()
    }
}
