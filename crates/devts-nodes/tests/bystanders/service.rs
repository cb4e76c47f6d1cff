//! The simulated service: its instances, its client without a replica, and its clock.

use super::board::Board;
use super::duties::{self, Duties};
use super::hardware::Hardware;
use super::instance::{Instance, SEEDS};
use super::plan::{FOUNDERS, Plan};
use super::store::with_store;
use super::watchers::{watch_map, watch_store};
use devts::sim::{Machine, MachineId, World};
use devts::{Node, Process, Result};
use devts_fixtures::load::Outcome;
use devts_fixtures::{SECOND, wait_while};
use devts_nodes::queue::{Queues, RemoteQueues};
use devts_nodes::streams::{History, RemoteStreams};
use devts_store::{RemoteStore, Store};
use futures_util::future::try_join_all;
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

pub(super) struct Service {
    pub(super) world: World,
    pub(super) board: Board,
    /// A restart replaces an instance, while calls may still use the previous one.
    instances: RefCell<Vec<Rc<Instance>>>,
    pub(super) client: Client,
    /// An instance that is not the culprit's.
    pub(super) healthy: usize,
    /// For each instance, a key that it owns while all are well.
    pub(super) keys: Vec<String>,
    next_number: Cell<u64>,
    /// When the workload starts. All recorded times count from here.
    epoch: Duration,
}

/// A process without a replica.
pub(super) struct Client {
    host: MachineId,
    pub(super) store: RemoteStore,
    pub(super) queues: RemoteQueues,
    pub(super) streams: RemoteStreams,
}

impl Client {
    async fn connect(host: Machine, instance: &Instance, board: &Board) -> Result<Client> {
        let process = Process::new(SEEDS).with_runtime(host.clone());
        let kind = with_store!(&instance.store, |store| store.node().kind());
        let store = RemoteStore::connect(&process, kind).await?;
        let queues = RemoteStore::of_kind(store.cluster(), <Store<Queues> as Node>::kind()).into();
        let guest = store.cluster();
        let streams = RemoteStore::of_kind(guest, <Store<History> as Node>::kind()).into();
        guest.spawn(watch_store(store.clone(), board.clone()));
        guest.spawn(watch_map(guest.clone(), instance.web.services.kv().node().id(), board.clone()));
        Ok(Client { host: host.id(), store, queues, streams })
    }
}

/// Returns once the instances are ready.
async fn start_instances(
    world: &World,
    plan: &Plan,
    board: &Board,
    indices: Range<usize>,
) -> Result<Vec<Instance>> {
    let start = |index: usize| {
        let host = world.machine(&format!("n{}", index + 1));
        Instance::start(plan, index, Hardware::new(host, plan.time_percents[index]), board)
    };
    let instances = try_join_all(indices.map(start)).await?;
    wait_while(world, SECOND / 10, || instances.iter().any(|instance| instance.process.ready().is_err()))
        .await;
    Ok(instances)
}

impl Service {
    /// Returns once all instances are ready for the workload.
    pub(super) async fn start(world: &World, plan: &Plan) -> Result<Service> {
        let board = Board::default();
        let mut instances = start_instances(world, plan, &board, 0..FOUNDERS).await?;
        instances.extend(start_instances(world, plan, &board, FOUNDERS..plan.instances()).await?);
        duties::take_leadership(&instances[plan.leader]).await?;
        // The leader wins the leases and most claims of jobs, because its commands need no forwarding.
        instances.iter().for_each(|instance| instance.web.start_work(&instance.hardware, &board));
        let client = Client::connect(world.machine("client"), &instances[plan.origin], &board).await?;
        world.sleep(SECOND).await;
        if plan.is_warm {
            for instance in &instances {
                assert_eq!(instance.store.command().await, Outcome::Served, "{plan}");
            }
        }
        Ok(Service {
            world: world.clone(),
            board,
            client,
            healthy: (plan.origin + 1) % instances.len(),
            keys: instances.iter().map(Instance::own_key).collect(),
            instances: RefCell::new(instances.into_iter().map(Rc::new).collect()),
            next_number: Cell::new(0),
            epoch: world.now(),
        })
    }

    pub(super) fn size(&self) -> usize {
        self.instances.borrow().len()
    }

    pub(super) fn instance(&self, index: usize) -> Rc<Instance> {
        self.instances.borrow()[index].clone()
    }

    pub(super) fn instances(&self) -> Vec<Rc<Instance>> {
        self.instances.borrow().clone()
    }

    pub(super) fn hosts_except(&self, index: usize) -> Vec<MachineId> {
        let others = (0..self.size()).filter(|other| *other != index);
        others.map(|other| self.instance(other).hardware.host.id()).chain([self.client.host]).collect()
    }

    /// Returns a number that no other event, message or job has.
    pub(super) fn unique_number(&self) -> u64 {
        self.next_number.replace(self.next_number.get() + 1)
    }

    pub(super) fn now(&self) -> Duration {
        self.world.now() - self.epoch
    }

    pub(super) async fn sleep_until(&self, time: Duration) {
        self.world.sleep(time.saturating_sub(self.now())).await;
    }

    /// Boots the host of an instance that has exited.
    pub(super) fn boot(&self, plan: &Plan, index: usize) -> Hardware {
        Hardware::new(self.instance(index).hardware.host.start(), plan.time_percents[index])
    }

    /// Like a web server, the new instance responds to probes only once its nodes have joined.
    pub(super) async fn restart(&self, plan: &Plan, index: usize, hardware: Hardware) {
        let started = Instance::start(plan, index, hardware, &self.board).await;
        let instance = started.unwrap_or_else(|error| panic!("{plan}\n{error}"));
        instance.web.start_work(&instance.hardware, &self.board);
        self.instances.borrow_mut()[index] = Rc::new(instance);
    }

    /// Waits until each store has a leader.
    pub(super) async fn duties(&self) -> Vec<Duties> {
        duties::of_all_stores(&self.world, &self.instances()).await
    }
}
