//! `Store`: the node type. It routes its hooks to the [`Server`], and [`handlers`] routes its events.

use super::handlers;
use crate::disk_machine::DiskMachine;
use crate::disk_machine::on_disk::OnDisk;
use crate::lease::abandoned_runs::AbandonedRuns;
use crate::machine::Machine;
use crate::machine::check::Check;
use crate::machine::erased::{Kind, MachineType};
use crate::raft::lateness::TICK;
use crate::server::context::Cx;
use crate::server::peers::consistency::COMPARE_INTERVAL;
use crate::server::{Checked, Server};
use crate::storage::archive::{STORE, is_store_kind};
use devts::handlers::Events;
use devts::membership::PeerEvent;
use devts::rt::Disk;
use devts::{Context, Process, Result};
use std::borrow::BorrowMut;
use std::fmt;
use std::marker::PhantomData;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The interval at which gauges are updated and abandoned runs are detected.
const GAUGES: Duration = Duration::from_secs(1);

/// A node of a linearizable store that is replicated with Raft.
///
/// Create it with [`Store::on`], pass it to [`Process::join`], and use it through a
/// [`StoreHandle`](crate::StoreHandle). `M` is an optional [state machine](Machine). See the [crate
/// documentation](crate) for an overview.
///
/// To run several stores with the same state machine in one cluster, join each under its own `.name(..)`. A
/// store consists only of the nodes with the same name, and its directories are tied to that name.
///
/// # Shutting down a cluster
///
/// A node whose vote the quorum needs waits for a successor when it stops, and fails if there is none. That
/// does not apply if no spare runs, and at least half of the voters stop gracefully within five minutes.
/// Those stops succeed at once, with a warning if an instance still runs. So does the stop of a node whose
/// store lost its quorum more than 10 s earlier.
///
/// # Comparing replicas
///
/// The replicas periodically compare digests of their states after the same command.
///
/// | | `Machine` | `DiskMachine` |
/// |---|---|---|
/// | Period | One minute. From an encoded size of 32 MiB, it doubles with each doubling of the size | One minute, doubled until it is 20 times as long as reading the records. It exceeds 32 minutes only if that takes more than 16 |
/// | Without commands | One more comparison | One in each period |
/// | What is compared | Up to 2 MiB, the served state. Above that, some digests come from a replay of the commands, and above 32 MiB all do | The served state |
/// | A comparison is given up | | After `LOG_BYTES` of further commands, on a full disk, or if reading stalls for 30 s |
///
/// A replay cannot reveal a field that is not serialized, and a replica whose replay differs from a
/// majority's raises the alarm but does not stop. So test a `Machine` while its state is small. Replicas
/// whose state types or tags differ during an upgrade are not compared with each other.
#[derive(Debug)]
pub struct Store<M: Machine = ()> {
    /// The mutex is only here to make `Store` `Sync`: `Server` contains the user's state machine, which need
    /// only be `Send`. It is never locked, because every access has `&mut self` and uses `Mutex::get_mut`.
    server: Mutex<Box<dyn OwnedServer>>,
    machine: PhantomData<fn() -> M>,
}

/// A type-erased [`Server`]. Its large drop glue is reached through the vtable, so it is compiled in this
/// crate instead of in each program.
trait OwnedServer: BorrowMut<Server> + Send {}

impl OwnedServer for Server {}

// As a supertrait, `Debug` would be compiled for all components of a server, although few programs print a
// `Store`.
impl fmt::Debug for dyn OwnedServer {
    #[inline]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Server::fmt(self.borrow(), f)
    }
}

#[inline(never)]
fn new_server(directory: PathBuf, disk: Arc<dyn Disk>, machine_type: MachineType) -> Box<dyn OwnedServer> {
    Box::new(Server::new(directory, disk, machine_type))
}

impl Store {
    /// Creates a node that stores its data on `disk`. With [`Process::disk`], the same code runs in
    /// production and in a simulation.
    ///
    /// Each node needs its own directory. A copy of it is not a backup, because it is missing writes and
    /// votes that the node acknowledged later. Use `devts_nodes::backup` instead.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use devts_store::{Store, StoreHandle};
    ///
    /// async fn start(process: &devts::Process) -> devts::Result<StoreHandle> {
    ///     Ok(process.join(Store::on(process.disk("store")?)).await?.into())
    /// }
    /// ```
    pub fn on(disk: Arc<dyn Disk>) -> Store {
        Store::new(disk.directory_path().map(PathBuf::from).unwrap_or_default(), disk)
    }

    /// Adds a replicated [state machine](Machine) next to the map. All nodes of the store must use the same
    /// one.
    #[must_use]
    pub fn machine<M: Machine>(self) -> Store<M> {
        const { assert!(M::DISK_MACHINE_LOG_BYTES.is_none(), "pass a `DiskMachine` to `Store::disk_machine`") };
        self.with_machine_type()
    }

    /// Adds a [state machine that keeps its own files](DiskMachine). All nodes of the store must use the same
    /// type. The node syncs and drops `machine` when it stops.
    ///
    /// Keep the files in a directory of their own, next to that of the store. Unless a new store is restored
    /// from a backup, the files of one node become its initial state, and replace those of all other nodes.
    /// To import a database, give one node a copy of it before the store's first start, and
    /// [declare it](DiskMachine::is_import).
    #[must_use]
    pub fn disk_machine<D: DiskMachine>(self, machine: D) -> Store<OnDisk<D>> {
        let mut store = self.with_machine_type();
        store.server().set_disk_machine(Box::new(machine));
        store
    }

    fn with_machine_type<M: Machine>(mut self) -> Store<M> {
        const { assert!(!M::NAME.is_empty(), "the `NAME` of a `Machine` must not be empty") };
        const { assert!(M::MAX_BYTES <= 2 << 30, "the `MAX_BYTES` of a `Machine` must not exceed 2 GiB") };
        const { assert!(M::MAX_COMMAND_BYTES <= 8 << 20, "`MAX_COMMAND_BYTES` must not exceed 8 MiB") };
        let (directory, disk) = self.server().storage();
        Store::new(directory, disk)
    }

    /// Returns the node kind of a store without a state machine. As an inherent method, it needs no type
    /// annotation.
    #[doc(hidden)]
    pub fn kind() -> &'static str {
        STORE
    }

    /// Returns whether nodes of this kind belong to a store, with or without a state machine or a name.
    #[doc(hidden)]
    pub fn is_kind(kind: &str) -> bool {
        is_store_kind(kind)
    }
}

/// Creates a node that stores its data in the directory [`process.path(name)`](Process::path), or on the
/// simulated disk in a simulation. Unlike with [`Store::on`], logs and errors name a simulated directory too.
///
/// The node also looks for misplaced backups in the directories `neighbours`.
pub fn store_in_process<M: Machine>(
    process: &Process,
    name: &str,
    neighbours: Vec<PathBuf>,
) -> Result<Store<M>> {
    let mut store = Store::new(process.path(name)?, process.disk(name)?).machine::<M>();
    store.server().set_neighbours(neighbours);
    Ok(store)
}

impl<M: Machine> Store<M> {
    fn new(directory: PathBuf, disk: Arc<dyn Disk>) -> Store<M> {
        let server = new_server(directory, disk, MachineType::of::<M>());
        Store { server: Mutex::new(server), machine: PhantomData }
    }

    pub(crate) fn server(&mut self) -> Checked<'_> {
        Checked(self.unchecked_server())
    }

    fn unchecked_server(&mut self) -> &mut Server {
        self.server.get_mut().unwrap_or_else(PoisonError::into_inner).as_mut().borrow_mut()
    }

    /// Reports this node's commands and reads to a linearizability checker, for tests. See [`Check`].
    #[must_use]
    pub fn check(mut self, check: &Check<M>) -> Store<M> {
        const { assert!(M::DISK_MACHINE_LOG_BYTES.is_none(), "`Check` cannot verify a `DiskMachine`") };
        self.server().machine().set_verifier(Arc::new(check.clone()));
        self
    }
}

/// Starts the periodic turns and the tasks of a node that has joined.
fn start_background_work(cx: &Cx) {
    let mut abandoned_runs = AbandonedRuns::default();
    let tick = |server: &mut Server, cx: &mut Cx| {
        server.tick(cx);
        server.fire_timers(cx);
    };
    let publish_gauges = |server: &mut Server, cx: &mut Cx| {
        server.publish_gauges(cx);
        server.publish_timer_gauges(cx);
    };
    cx.every(TICK, Box::new(tick));
    cx.every(GAUGES, Box::new(publish_gauges));
    cx.every(GAUGES, Box::new(move |server, cx| abandoned_runs.close(server, cx)));
    cx.every(COMPARE_INTERVAL, Box::new(Server::compare_maps));
    cx.every(COMPARE_INTERVAL, Box::new(Server::poll_peers));
    Server::prepare_shutdown(cx);
}

impl<M: Machine> devts::Node for Store<M> {
    const EVENTS_FROM: Option<&'static [&'static str]> = Some(&[]);

    fn kind() -> &'static str {
        Kind::<M>::NAME
    }

    fn events(on: &mut Events<Self>) {
        handlers::all().register(on, |store, cx| (store.unchecked_server(), cx));
    }

    async fn joined(&mut self, cx: &mut Context<Self>) -> Result {
        self.server().set_kind(cx.kind());
        self.server().start(cx).await?;
        start_background_work(cx);
        Ok(())
    }

    async fn peer(&mut self, event: PeerEvent, cx: &mut Context<Self>) {
        self.server().on_peer(event, cx);
    }

    async fn stopping(&mut self, cx: &mut Context<Self>) {
        self.server().stop(cx).await;
    }

    fn __directory(&mut self) -> Option<Arc<dyn Disk>> {
        Some(self.server().storage().1)
    }
}
