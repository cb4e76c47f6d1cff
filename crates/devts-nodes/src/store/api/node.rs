//! `Store`: the node type. It routes hooks and events to the [`Server`].

use crate::store::lease_state::runs::Runs;
use crate::store::machine::Machine;
use crate::store::machine::check::Check;
use crate::store::machine::erased::{Kind, MachineType, STORE, is_store_kind};
use crate::store::raft::message::{Answer, Ask, AskFurther, AskLeads, Hello, Packet, Place, Propose, Reach};
use crate::store::remote::backup::AskBackup;
use crate::store::remote::handlers::{self, Follow, Forget, Page, Read, WriteFor};
use crate::store::schedule::reaper::Reaper;
use crate::store::schedule::standby::{Activity, AskActivity};
use crate::store::server::Server;
use crate::store::server::consistency::{AskDigest, COMPARE};
use crate::store::server::context::Cx;
use crate::store::server::election::CONFIRMED;
use crate::store::server::machine::commands::{Commands, Taken};
use crate::store::server::machine::polling::{AskProgram, Knows, Program};
use crate::store::server::shutdown::handover::{Release, Stopping};
use crate::store::server::snapshot::Offer;
use crate::store::status::{AskRuns, AskStatus, Status};
use crate::store::storage::backup::Piece;
use devts::rt::{self, Disk};
use devts::{Context, Deferred, PeerEvent, Result};
use std::collections::BTreeMap;
use std::io;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The interval at which the server checks its timers.
const TICK: Duration = Duration::from_millis(50);
/// The interval at which gauges are updated, and abandoned runs are looked for.
const GAUGES: Duration = Duration::from_secs(1);

/// A node of a small map that a majority agrees on. See the [module](crate::store).
#[derive(Debug)]
pub struct Store<M: Machine = ()> {
    /// Never locked. The mutex only makes `Store` `Sync`, which the erased state machine is not.
    server: Mutex<Server>,
    machine: PhantomData<fn() -> M>,
}

impl Store {
    /// A node that keeps its data in this directory. Creates it if it does not exist.
    ///
    /// # Errors
    /// If the directory cannot be created. Whether its data can be used turns out when the node joins.
    pub fn open(directory: impl AsRef<Path>) -> io::Result<Store> {
        let directory = &std::path::absolute(&directory).unwrap_or_else(|_| directory.as_ref().into());
        let named = |error: io::Error| {
            io::Error::new(error.kind(), format!("cannot keep data in {}: {error}", directory.display()))
        };
        Ok(Store::new(directory.into(), rt::directory(directory).map_err(named)?))
    }

    /// A node that keeps its data on this disk, such as that of a simulated machine.
    pub fn on(disk: Arc<dyn Disk>) -> Store {
        Store::new(PathBuf::new(), disk)
    }

    /// The same with a state of your own beside the map. All nodes of the store need it.
    #[must_use]
    pub fn machine<M: Machine>(self) -> Store<M> {
        const { assert!(!M::NAME.is_empty(), "the `NAME` of a `Machine` must not be empty") };
        const { assert!(M::MAX_BYTES <= 2 << 30, "the `MAX_BYTES` of a `Machine` are at most 2 GiB") };
        let server = self.server.into_inner().unwrap_or_else(PoisonError::into_inner);
        let (directory, disk) = server.into_storage();
        Store::new(directory, disk)
    }

    /// The kind of a store without a machine. Programs that call it name no type.
    #[doc(hidden)]
    pub fn kind() -> &'static str {
        STORE
    }

    /// Whether the members of this kind belong to a store, with a machine or without one.
    #[doc(hidden)]
    pub fn is_kind(kind: &str) -> bool {
        is_store_kind(kind)
    }
}

impl<M: Machine> Store<M> {
    const KIND: &'static str = Kind::<M>::NAME;

    fn new(directory: PathBuf, disk: Arc<dyn Disk>) -> Store<M> {
        let server = Server::new(directory, disk, MachineType::of::<M>());
        Store { server: Mutex::new(server), machine: PhantomData }
    }

    pub(super) fn server(&mut self) -> &mut Server {
        self.server.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets a test verify all that this node does. See [`Check`].
    #[must_use]
    pub fn check(mut self, check: &Check<M>) -> Store<M> {
        self.server().machine().set_verifier(Arc::new(check.clone()));
        self
    }
}

/// Starts the periodic turns and the tasks of a node that has joined.
fn start_timers(cx: &Cx) {
    let mut reaper = Reaper::default();
    cx.every(TICK, Box::new(Server::tick));
    cx.every(GAUGES, Box::new(Server::publish_gauges));
    cx.every(GAUGES, Box::new(move |server, cx| reaper.run(server, cx)));
    cx.every(COMPARE, Box::new(Server::compare_maps));
    cx.every(COMPARE, Box::new(Server::poll_peers));
    Server::prepare_handover(cx);
}

#[devts::node("raft-store", kind = Self::KIND)]
impl<M: Machine> devts::Node for Store<M> {
    async fn joined(&mut self, cx: &mut Context<Self>) -> Result {
        self.server().start(cx).await?;
        start_timers(cx);
        Ok(())
    }

    async fn peer(&mut self, event: PeerEvent, cx: &mut Context<Self>) {
        self.server().on_peer(event, cx);
    }

    async fn stopping(&mut self, cx: &mut Context<Self>) {
        self.server().release_leases(cx).await;
    }

    #[on]
    fn hello(&mut self, hello: Hello, cx: &mut Context<Self>) {
        self.server().on_hello(hello, cx);
        self.server().advance(cx);
    }

    #[on]
    fn raft(&mut self, packet: Packet, cx: &mut Context<Self>) {
        self.server().receive(packet, &mut None, cx);
    }

    #[on]
    fn offer(&mut self, offer: Offer, cx: &mut Context<Self>) -> Result {
        self.server().receive_snapshot(offer, cx.accept()?, cx);
        Ok(())
    }

    #[on]
    fn ask(&mut self, ask: Ask, cx: &mut Context<Self>) -> Deferred<Answer> {
        let (reply, later) = cx.defer();
        match ask {
            Ask::Write(write) => _ = handlers::write(self.server(), write, reply, cx),
            Ask::Read => self.server().begin_read(reply, cx),
        }
        later
    }

    #[on]
    fn propose(&mut self, propose: Propose, cx: &mut Context<Self>) -> Deferred<Answer> {
        let (reply, later) = cx.defer();
        handlers::propose(self.server(), propose, reply, cx);
        later
    }

    #[on]
    fn commands(&mut self, commands: Commands, cx: &mut Context<Self>) -> Taken {
        let taken = self.server().take_from(cx.from(), commands);
        self.server().advance(cx);
        taken
    }

    #[on]
    fn place(&mut self, Place { id, at }: Place) {
        let applied = self.server().applied();
        self.server().writers().placed(id, at, applied);
    }

    #[on]
    fn peer_stopping(&mut self, _: Stopping, cx: &mut Context<Self>) -> Release {
        self.server().on_stopping(cx)
    }

    #[on]
    fn leads(&mut self, _: AskLeads, cx: &mut Context<Self>) -> bool {
        self.server().leads_majority(cx.now(), CONFIRMED)
    }

    #[on]
    fn further(&mut self, AskFurther { last }: AskFurther, cx: &mut Context<Self>) -> bool {
        self.server().should_lead(last, cx.now())
    }

    #[on]
    fn status(&mut self, _: AskStatus, cx: &mut Context<Self>) -> Status {
        self.server().status(cx.now())
    }

    #[on]
    fn runs(&mut self, _: AskRuns) -> BTreeMap<String, Runs> {
        self.server().runs()
    }

    #[on]
    fn activity(&mut self, _: AskActivity, cx: &mut Context<Self>) -> Activity {
        Activity::of(self.server(), cx)
    }

    #[on]
    fn read(&mut self, read: Read, cx: &mut Context<Self>) -> Deferred<Page> {
        let (reply, later) = cx.defer();
        read.answer(reply, cx);
        later
    }

    #[on]
    fn digest(&mut self, AskDigest { until }: AskDigest) -> Option<(u64, u64)> {
        self.server().digest(until)
    }

    #[on]
    fn program(&mut self, ask: AskProgram, cx: &mut Context<Self>) -> Program {
        ask.answer(self.server(), cx.wall())
    }

    #[on]
    fn knows(&mut self, ask: Knows) -> bool {
        ask.answer(self.server())
    }

    #[on]
    fn back_up(&mut self, ask: AskBackup, cx: &mut Context<Self>) -> Deferred<Piece> {
        let (reply, later) = cx.defer();
        ask.answer(self.server(), reply, cx);
        later
    }

    #[on]
    fn write_for(&mut self, write: WriteFor, cx: &mut Context<Self>) -> Deferred<Option<u64>> {
        let (reply, later) = cx.defer();
        write.answer(reply, cx);
        later
    }

    #[on]
    fn forget(&mut self, forget: Forget, cx: &mut Context<Self>) -> Deferred<bool> {
        let (reply, later) = cx.defer();
        forget.answer(reply, cx);
        later
    }

    #[on]
    fn follow(&mut self, follow: Follow, cx: &mut Context<Self>) -> Result {
        follow.answer(self.server(), cx.accept()?, cx);
        Ok(())
    }

    #[on]
    fn reach(&mut self, Reach(index): Reach, cx: &mut Context<Self>) -> Deferred<()> {
        let (reply, later) = cx.defer();
        self.server().wait_until_applied(index, reply);
        later
    }
}
