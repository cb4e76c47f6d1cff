//! `Store`: the node type. It routes hooks and events to the [`Server`].

use crate::disk_machine::DiskMachine;
use crate::disk_machine::on_disk::OnDisk;
use crate::lease_state::runs::Runs;
use crate::machine::Machine;
use crate::machine::check::Check;
use crate::machine::erased::{Kind, MachineType, STORE, is_store_kind};
use crate::raft::lateness::TICK;
use crate::raft::message::{
    ClientRequest, ClientResponse, Hello, Introduction, LeadershipQuery, NewerLogQuery, Packet,
    ProposalPosition, ProposeInTerm, Refusal, WaitForApplied,
};
use crate::raft::placement::Placement;
use crate::remote::backup::{BackupRequest, StaleBackupRequest};
use crate::remote::handlers::{self, ForgetLeaseRequest, Page, ReadRequest, WatchRequest, WriteRequest};
use crate::remote::lead::LeadRequest;
use crate::remote::machine::MachineRequest;
use crate::schedule::abandoned_runs::AbandonedRuns;
use crate::server::consistency::{COMPARE_INTERVAL, DigestRequest};
use crate::server::context::Cx;
use crate::server::disk_machine::leadership::CampaignRequest;
use crate::server::disk_machine::repair::SnapshotRequest;
use crate::server::diverged::DivergenceNotice;
use crate::server::machine::commands::{BatchResponse, CommandBatch};
use crate::server::machine::polling::{MachineInfo, MachineInfoRequest};
use crate::server::pieces::ResumeSnapshot;
use crate::server::restore::replace::Replace;
use crate::server::restore::survey::{Survey, SurveyRequest};
use crate::server::restore::upload::{CheckUpload, Upload};
use crate::server::retention::horizon::HorizonNotice;
use crate::server::rollback::{ProgressReport, ProgressResponse, RolledBack};
use crate::server::second_store::Reinstate;
use crate::server::shutdown::handover::{LeavePermission, StopAnnouncement};
use crate::server::shutdown::standby::{Activity, ActivityRequest};
use crate::server::snapshot::SnapshotOffer;
use crate::server::succession::YieldRequest;
use crate::server::{Checked, Server};
use crate::status::{RunsRequest, Status, StatusRequest};
use crate::storage::backup::Piece;
use bytes::Bytes;
use devts::handlers::Deferred;
use devts::membership::PeerEvent;
use devts::rt::{self, Disk};
use devts::{Context, Process, Result};
use std::collections::BTreeMap;
use std::io;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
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
#[derive(Debug)]
pub struct Store<M: Machine = ()> {
    /// The mutex is only here to make `Store` `Sync`: `Server` contains the user's state machine, which need
    /// only be `Send`. It is never locked, because every access has `&mut self` and uses `Mutex::get_mut`.
    server: Mutex<Server>,
    machine: PhantomData<fn() -> M>,
}

impl Store {
    /// Creates a node that stores its data in `directory`, which is created if it does not exist.
    ///
    /// Choose this over [`Store::on`] only if there is no [`Process`], or if the directory is outside of its
    /// data directory, because a path into the file system does not work in a simulation.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use devts_store::{Store, StoreHandle};
    ///
    /// # async fn example() -> devts::Result {
    /// let seeds = "127.0.0.1:4001,127.0.0.1:4002,127.0.0.1:4003";
    /// let node = devts::join(seeds, Store::open("data/node-1")?).bind(4001).expect(3).await?;
    /// let store = StoreHandle::from(node);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be created. Problems with its contents are reported later, when the node
    /// joins.
    pub fn open(directory: impl AsRef<Path>) -> io::Result<Store> {
        let directory = &std::path::absolute(&directory).unwrap_or_else(|_| directory.as_ref().into());
        let named = |error: io::Error| {
            io::Error::new(error.kind(), format!("cannot keep data in {}: {error}", directory.display()))
        };
        Ok(Store::new(directory.into(), rt::directory(directory).map_err(named)?))
    }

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
    /// Keep the files in a directory of their own, next to that of the store. When a store is created, the
    /// files with the largest snapshot become its initial state, and replace those of all other nodes.
    /// `docs/disk-machines.md` explains how to import a database that way.
    #[must_use]
    pub fn disk_machine<D: DiskMachine>(self, machine: D) -> Store<OnDisk<D>> {
        let mut store = self.with_machine_type();
        store.server().set_disk_machine(Box::new(machine));
        store
    }

    fn with_machine_type<M: Machine>(self) -> Store<M> {
        const { assert!(!M::NAME.is_empty(), "the `NAME` of a `Machine` must not be empty") };
        const { assert!(M::MAX_BYTES <= 2 << 30, "the `MAX_BYTES` of a `Machine` must not exceed 2 GiB") };
        const { assert!(M::MAX_COMMAND_BYTES <= 8 << 20, "`MAX_COMMAND_BYTES` must not exceed 8 MiB") };
        let server = self.server.into_inner().unwrap_or_else(PoisonError::into_inner);
        let (directory, disk) = server.into_storage();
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
    const KIND: &'static str = Kind::<M>::NAME;

    fn new(directory: PathBuf, disk: Arc<dyn Disk>) -> Store<M> {
        let server = Server::new(directory, disk, MachineType::of::<M>());
        Store { server: Mutex::new(server), machine: PhantomData }
    }

    pub(super) fn server(&mut self) -> Checked<'_> {
        Checked(self.server.get_mut().unwrap_or_else(PoisonError::into_inner))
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

#[devts::node("raft-store", kind = Self::KIND)]
impl<M: Machine> devts::Node for Store<M> {
    const EVENTS_FROM: Option<&'static [&'static str]> = Some(&[]);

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

    #[on]
    fn hello(&mut self, hello: Hello, cx: &mut Context<Self>) {
        self.server().on_hello(hello, Placement::default(), cx);
    }

    #[on]
    fn introduction(&mut self, Introduction { hello, placement }: Introduction, cx: &mut Context<Self>) {
        self.server().on_hello(hello, placement, cx);
    }

    #[on]
    fn raft(&mut self, packet: Packet, cx: &mut Context<Self>) {
        self.server().on_packet(packet, cx);
    }

    #[on]
    fn snapshot_offer(&mut self, offer: SnapshotOffer, cx: &mut Context<Self>) -> Result {
        self.server().on_snapshot_offer(offer, cx.accept()?, cx);
        Ok(())
    }

    #[on]
    fn resume_snapshot(&mut self, _: ResumeSnapshot, cx: &mut Context<Self>) -> Result {
        self.server().on_snapshot_resumed(cx.accept()?);
        Ok(())
    }

    #[on]
    fn divergence_notice(&mut self, notice: DivergenceNotice) {
        self.server().on_divergence_notice(notice);
    }

    #[on]
    fn horizon_notice(&mut self, notice: HorizonNotice) {
        self.server().on_horizon_notice(notice);
    }

    #[on]
    fn reinstate(&mut self, reinstate: Reinstate, cx: &mut Context<Self>) {
        self.server().on_reinstate(reinstate, cx);
    }

    #[on]
    fn campaign_request(&mut self, request: CampaignRequest, cx: &mut Context<Self>) {
        self.server().on_campaign_request(request, cx);
    }

    #[on]
    fn yield_request(&mut self, request: YieldRequest, cx: &mut Context<Self>) -> Deferred<Option<Duration>> {
        let (reply, deferred) = cx.defer();
        self.server().on_yield_request(request, reply, cx);
        deferred
    }

    #[on]
    fn lead(&mut self, request: LeadRequest, cx: &mut Context<Self>) -> Deferred<()> {
        let (reply, deferred) = cx.defer();
        request.respond(reply, cx);
        deferred
    }

    #[on]
    fn snapshot_request(&mut self, request: SnapshotRequest, cx: &mut Context<Self>) {
        self.server().on_snapshot_request(request, cx);
    }

    #[on]
    fn client_request(&mut self, request: ClientRequest, cx: &mut Context<Self>) -> Deferred<ClientResponse> {
        let (reply, deferred) = cx.defer();
        match request {
            ClientRequest::Write(write) => _ = handlers::write(&mut self.server(), write, reply, cx),
            ClientRequest::Read => self.server().begin_read(reply, cx),
        }
        deferred
    }

    #[on]
    fn propose_in_term(
        &mut self,
        request: ProposeInTerm,
        cx: &mut Context<Self>,
    ) -> Deferred<ClientResponse> {
        let (reply, deferred) = cx.defer();
        let mut server = self.server();
        match request.term == server.term() {
            true => handlers::propose(&mut server, request.propose, reply, cx),
            false => reply.send(ClientResponse::Refused(Refusal::NotLeader)),
        }
        deferred
    }

    #[on]
    fn commands(&mut self, commands: CommandBatch, cx: &mut Context<Self>) -> BatchResponse {
        self.server().on_commands(commands, cx)
    }

    #[on]
    fn proposal_position(&mut self, ProposalPosition { id, at }: ProposalPosition) {
        let applied = self.server().applied();
        if let Some(writers) = self.server().writers() {
            writers.placed(id, at, applied);
        }
    }

    #[on]
    fn peer_stopping(&mut self, _: StopAnnouncement, cx: &mut Context<Self>) -> LeavePermission {
        self.server().on_stop_announcement(cx)
    }

    #[on]
    fn leads(&mut self, _: LeadershipQuery, cx: &mut Context<Self>) -> bool {
        self.server().still_leads(cx)
    }

    #[on]
    fn has_newer_log(&mut self, NewerLogQuery { last }: NewerLogQuery, cx: &mut Context<Self>) -> bool {
        self.server().should_lead(last, cx.now())
    }

    #[on]
    fn status(&mut self, _: StatusRequest, cx: &mut Context<Self>) -> Status {
        self.server().status(cx)
    }

    #[on]
    fn runs(&mut self, _: RunsRequest) -> BTreeMap<String, Runs> {
        self.server().runs()
    }

    #[on]
    fn activity(&mut self, _: ActivityRequest, cx: &mut Context<Self>) -> Activity {
        Activity::of(&mut self.server(), cx)
    }

    #[on]
    fn read(&mut self, read: ReadRequest, cx: &mut Context<Self>) -> Deferred<Page> {
        let (reply, deferred) = cx.defer();
        read.respond(reply, cx);
        deferred
    }

    #[on]
    fn digest(&mut self, DigestRequest { until }: DigestRequest) -> Option<(u64, u64)> {
        self.server().digest(until)
    }

    #[on]
    fn machine_info(&mut self, request: MachineInfoRequest, cx: &mut Context<Self>) -> MachineInfo {
        request.respond(&self.server(), cx)
    }

    #[on]
    fn back_up(&mut self, request: BackupRequest, cx: &mut Context<Self>) -> Deferred<Piece> {
        let (reply, deferred) = cx.defer();
        request.respond(&mut self.server(), reply, cx);
        deferred
    }

    #[on]
    fn back_up_replica(&mut self, _: StaleBackupRequest, cx: &mut Context<Self>) -> Deferred<Piece> {
        let (reply, deferred) = cx.defer();
        StaleBackupRequest::respond(&mut self.server(), reply, cx);
        deferred
    }

    #[on]
    fn survey(&mut self, _: SurveyRequest, cx: &mut Context<Self>) -> Survey {
        self.server().survey(cx)
    }

    #[on]
    fn upload(&mut self, upload: Upload, cx: &mut Context<Self>) -> Deferred<()> {
        let (reply, deferred) = cx.defer();
        self.server().on_upload(upload, reply, cx);
        deferred
    }

    #[on]
    fn check_upload(&mut self, check: CheckUpload, cx: &mut Context<Self>) -> Deferred<()> {
        let (reply, deferred) = cx.defer();
        self.server().on_check_upload(check, reply, cx);
        deferred
    }

    #[on]
    fn replace(&mut self, replace: Replace, cx: &mut Context<Self>) -> Deferred<()> {
        let (reply, deferred) = cx.defer();
        self.server().on_replace(replace, reply, cx);
        deferred
    }

    #[on]
    fn progress(&mut self, report: ProgressReport, cx: &mut Context<Self>) -> Option<ProgressResponse> {
        self.server().on_report(report, cx.now())
    }

    #[on]
    fn rolled_back(&mut self, notice: RolledBack, cx: &mut Context<Self>) {
        self.server().on_rolled_back(notice, cx);
    }

    #[on]
    fn write(&mut self, write: WriteRequest, cx: &mut Context<Self>) -> Deferred<Option<u64>> {
        let (reply, deferred) = cx.defer();
        write.respond(reply, cx);
        deferred
    }

    #[on]
    fn machine_request(&mut self, request: MachineRequest, cx: &mut Context<Self>) -> Deferred<Bytes> {
        let (reply, deferred) = cx.defer();
        request.respond(self.server().machine_type(), reply, cx);
        deferred
    }

    #[on]
    fn forget_lease(&mut self, forget: ForgetLeaseRequest, cx: &mut Context<Self>) -> Deferred<bool> {
        let (reply, deferred) = cx.defer();
        forget.respond(reply, cx);
        deferred
    }

    #[on]
    fn watch(&mut self, request: WatchRequest, cx: &mut Context<Self>) -> Result {
        request.respond(&mut self.server(), cx.accept()?, cx);
        Ok(())
    }

    #[on]
    fn wait_for_applied(
        &mut self,
        WaitForApplied(index): WaitForApplied,
        cx: &mut Context<Self>,
    ) -> Deferred<()> {
        let (reply, deferred) = cx.defer();
        self.server().wait_until_applied(index, reply);
        deferred
    }
}
