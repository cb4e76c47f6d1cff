//! The instances of the simulated service, each of which has a store and a plain node.

use super::plan::{Engine, MACHINE_COST, Operation, Plan};
use super::shop::{Download, Quote, Restocked, Shop, request_outcome};
use crate::disk_machine::ledger::Ledger;
use crate::disk_machine::{self, add_costly, directory, set_sync_time};
use crate::load::Outcome;
use crate::overload::cpu::{Cpu, compute};
use crate::overload::outcome;
use devts::sim::{self, World};
use devts::{Bytes, Channel, NodeHandle, Process, Result};
use devts_store::{At, Machine, OnDisk, Store, StoreHandle};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const SYNC_MILLIS: u32 = 2;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Counter(u64);

impl Machine for Counter {
    const NAME: &'static str = "counter";
    type Command = ();
    type Reply = ();

    fn apply(&mut self, (): (), _: &mut At) {
        compute(MACHINE_COST);
        self.0 += 1;
    }
}

pub(super) enum AnyStore {
    Memory(StoreHandle<Counter>),
    Disk(StoreHandle<OnDisk<Ledger>>),
}

/// Evaluates an expression with the handle in an [`AnyStore`], whatever its engine.
macro_rules! with_store {
    ($any:expr, |$store:ident| $body:expr) => {
        match $any {
            $crate::bystanders::instance::AnyStore::Memory($store) => $body,
            $crate::bystanders::instance::AnyStore::Disk($store) => $body,
        }
    };
}
pub(super) use with_store;

impl AnyStore {
    fn within(&self, timeout: Option<Duration>) -> AnyStore {
        match self {
            AnyStore::Memory(store) => AnyStore::Memory(timeout.map_or(store.clone(), |t| store.within(t))),
            AnyStore::Disk(store) => AnyStore::Disk(timeout.map_or(store.clone(), |t| store.within(t))),
        }
    }

    async fn command(&self) -> Outcome {
        match self {
            AnyStore::Memory(store) => outcome(store.apply(()).await),
            AnyStore::Disk(store) => add_costly(store).await,
        }
    }

    async fn read(&self) -> Outcome {
        match self {
            AnyStore::Memory(store) => outcome(store.read(|_| compute(MACHINE_COST)).await),
            AnyStore::Disk(store) => outcome(store.barrier().await),
        }
    }
}

pub(super) struct Instance {
    pub(super) host: sim::Machine,
    pub(super) process: Process,
    pub(super) store: AnyStore,
    pub(super) shop: NodeHandle<Shop>,
}

impl Instance {
    async fn start(plan: &Plan, index: usize, host: sim::Machine) -> Result<Instance> {
        set_sync_time(&host, SYNC_MILLIS.into());
        let (process, store) = match plan.engine {
            Engine::Memory => {
                let process = Process::new("n1:4000,n2:4000,n3:4000").with_runtime(host.clone());
                let store = Store::on(directory(&host, "store")).machine::<Counter>();
                // The store has a core of its own, so a busy machine does not stop the plain node.
                let cpu = Cpu::of(&host).taking_percent(plan.time_percents[index]);
                let node = process.join(store).runtime(cpu).bind(4000).expect(3).await?;
                (process, AnyStore::Memory(node.into()))
            }
            Engine::Disk => {
                let started = disk_machine::Instance::start(&host).await?;
                started.set_cost(&host, plan.machine_cost(index).as_millis() as u32 / SYNC_MILLIS);
                (started.process, AnyStore::Disk(started.store))
            }
        };
        let shop = Shop::new(&host, index, plan.handler_cost(index));
        let shop = process.join(shop).runtime(host.clone()).await?;
        Ok(Instance { host, process, store, shop })
    }
}

pub(super) struct Service {
    pub(super) world: World,
    pub(super) instances: Vec<Instance>,
}

impl Service {
    pub(super) async fn start(world: &World, plan: &Plan) -> Result<Service> {
        let start = |index| Instance::start(plan, index, world.machine(&format!("n{}", index + 1)));
        let instances = try_join_all((0..plan.instances()).map(start)).await?;
        Ok(Service { world: world.clone(), instances })
    }

    /// Makes one call on the instance `origin`. A `timeout` replaces the default of a request or a store.
    pub(super) async fn call(
        &self,
        origin: usize,
        operation: Operation,
        timeout: Option<Duration>,
    ) -> Outcome {
        let Instance { shop, store, .. } = &self.instances[origin];
        let is_served = match operation {
            Operation::Request { to } => {
                let request = shop.request(self.instances[to].shop.id(), Quote);
                return request_outcome(match timeout {
                    Some(timeout) => request.timeout(timeout).await,
                    None => request.await,
                });
            }
            Operation::Command => return store.within(timeout).command().await,
            Operation::Read => return store.within(timeout).read().await,
            Operation::Event => shop.emit(Restocked).everywhere().await.is_ok(),
            Operation::Download { from, blocks } => self.download(origin, from, blocks, blocks).await.is_ok(),
        };
        if is_served { Outcome::Served } else { Outcome::OtherError }
    }

    /// Opens a channel with `offered` blocks, and returns it after reading `wanted` of them.
    pub(super) async fn download(
        &self,
        origin: usize,
        from: usize,
        offered: u32,
        wanted: u32,
    ) -> Result<Channel<(), Bytes>> {
        let sender = self.instances[from].shop.id();
        let channel = self.instances[origin].shop.open(sender, Download(offered)).await?;
        for _ in 0..wanted {
            channel.recv().await?.expect("the channel is closed after its last block");
        }
        Ok(channel)
    }
}
