//! The simulated service: its instances, its clock, and the calls that can be made on it.

use super::hardware::Hardware;
use super::instance::{Instance, with_store};
use super::plan::{Operation, Plan};
use super::shop::{Download, Quote, Restocked, request_outcome};
use devts::sim::{Fault, Machine, World};
use devts::{Bytes, Channel, Result};
use devts_fixtures::SECOND;
use devts_fixtures::load::Outcome;
use futures_util::future::try_join_all;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

pub(super) struct Service {
    pub(super) world: World,
    /// A restart replaces an instance, while calls may still use the previous one.
    instances: RefCell<Vec<Rc<Instance>>>,
    /// For each instance, a key that it owns while all are well.
    keys: Vec<String>,
    emitted_events: Cell<u64>,
    /// When the workload starts. All recorded times count from here.
    epoch: Duration,
}

/// Which instance has which duty in the store.
pub(super) struct Duties {
    pub(super) leader: usize,
    pub(super) term: u64,
    pub(super) voters: BTreeSet<usize>,
}

impl Service {
    /// Returns once all instances are ready for the workload.
    pub(super) async fn start(world: &World, plan: &Plan) -> Result<Service> {
        let start = |index: usize| {
            let host = world.machine(&format!("n{}", index + 1));
            Instance::start(plan, index, Hardware::new(host, plan.time_percents[index]))
        };
        let instances = try_join_all((0..plan.instances()).map(start)).await?;
        while instances.iter().any(|instance| instance.process.ready().is_err()) {
            world.sleep(SECOND / 10).await;
        }
        world.sleep(SECOND).await;
        if plan.is_warm {
            for instance in &instances {
                assert_eq!(instance.store.command().await, Outcome::Served, "{plan}");
            }
        }
        let keys = instances.iter().map(Instance::own_key).collect();
        let instances = RefCell::new(instances.into_iter().map(Rc::new).collect());
        Ok(Service {
            world: world.clone(),
            instances,
            keys,
            emitted_events: Cell::new(0),
            epoch: world.now(),
        })
    }

    pub(super) fn size(&self) -> usize {
        self.instances.borrow().len()
    }

    pub(super) fn instance(&self, index: usize) -> Rc<Instance> {
        self.instances.borrow()[index].clone()
    }

    pub(super) fn now(&self) -> Duration {
        self.world.now() - self.epoch
    }

    pub(super) async fn sleep_until(&self, time: Duration) {
        self.world.sleep(time.saturating_sub(self.now())).await;
    }

    /// Stops an instance gracefully, and returns its host.
    pub(super) async fn stop(&self, index: usize) -> Machine {
        let instance = self.instance(index);
        instance.process.stop().await.unwrap();
        self.world.apply(&Fault::Kill { node: instance.hardware.host.id() }).unwrap();
        instance.hardware.host.clone()
    }

    /// Like a web server, the new instance responds to probes only once its nodes have joined.
    pub(super) async fn restart(&self, plan: &Plan, index: usize, hardware: Hardware) {
        let started = Instance::start(plan, index, hardware).await;
        self.instances.borrow_mut()[index] =
            Rc::new(started.unwrap_or_else(|error| panic!("{plan}\n{error}")));
    }

    /// Waits for a leader.
    pub(super) async fn duties(&self) -> Duties {
        loop {
            for leader in 0..self.size() {
                let store = &self.instance(leader).store;
                if let Some(known) = with_store!(store, |store| store.leader()).filter(|known| known.is_local)
                    && let Ok(voters) = with_store!(store, |store| store.voters().await)
                {
                    let voters = voters.iter().filter_map(|voter| self.index_of(voter.address?)).collect();
                    return Duties { leader, term: known.term, voters };
                }
            }
            self.world.sleep(SECOND / 10).await;
        }
    }

    fn index_of(&self, address: SocketAddr) -> Option<usize> {
        self.instances.borrow().iter().position(|instance| instance.hardware.host.ip() == address.ip())
    }

    /// Makes one call on the instance `origin`. A `timeout` replaces the default of a request or a store.
    pub(super) async fn call(
        &self,
        origin: usize,
        operation: Operation,
        timeout: Option<Duration>,
    ) -> Outcome {
        let Instance { shop, store, .. } = &*self.instance(origin);
        let is_served = match operation {
            Operation::Request { to } => {
                let request = shop.request(self.instance(to).shop.id(), Quote);
                return request_outcome(match timeout {
                    Some(timeout) => request.timeout(timeout).await,
                    None => request.await,
                });
            }
            Operation::ByKey { owner } => {
                let request = shop.request_owner(shop.kind(), &self.keys[owner], Quote);
                return request_outcome(request.idempotent().await);
            }
            Operation::Command => return store.within(timeout).command().await,
            Operation::Read => return store.within(timeout).read().await,
            Operation::Event => self.restock(origin).await,
            Operation::Download { from, blocks } => self.download(origin, from, blocks, blocks).await.is_ok(),
        };
        if is_served { Outcome::Served } else { Outcome::OtherError }
    }

    /// Emits an event, and returns whether `everywhere` has confirmed it.
    async fn restock(&self, origin: usize) -> bool {
        let instances = self.instances.borrow().clone();
        let number = self.emitted_events.replace(self.emitted_events.get() + 1);
        instances[origin].stock.with(|stock| stock.insert(number));
        let is_confirmed = instances[origin].shop.emit(Restocked(number)).everywhere().await.is_ok();
        if is_confirmed {
            instances.iter().for_each(|instance| instance.confirmed.borrow_mut().push(number));
        }
        is_confirmed
    }

    /// Opens a channel with `offered` blocks, and returns it after reading `wanted` of them.
    pub(super) async fn download(
        &self,
        origin: usize,
        from: usize,
        offered: u32,
        wanted: u32,
    ) -> Result<Channel<(), Bytes>> {
        let sender = self.instance(from).shop.id();
        let channel = self.instance(origin).shop.open(sender, Download(offered)).await?;
        for _ in 0..wanted {
            channel.recv().await?.expect("the channel is closed after its last block");
        }
        Ok(channel)
    }
}
