//! One instance of the simulated service, which has a store and a plain node.

use super::hardware::{Hardware, MACHINE_COST};
use super::plan::{Engine, Plan};
use super::shop::Shop;
use crate::disk_machine::add_costly;
use devts::sim::Shared;
use devts::{NodeHandle, Process, Result};
use devts_fixtures::cpu::compute;
use devts_fixtures::disks::directory;
use devts_fixtures::load::Outcome;
use devts_fixtures::store::ledger::Ledger;
use devts_fixtures::store::workload::outcome;
use devts_store::{At, Machine, OnDisk, Store, StoreHandle};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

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
    pub(super) fn within(&self, timeout: Option<Duration>) -> AnyStore {
        match self {
            AnyStore::Memory(store) => AnyStore::Memory(timeout.map_or(store.clone(), |t| store.within(t))),
            AnyStore::Disk(store) => AnyStore::Disk(timeout.map_or(store.clone(), |t| store.within(t))),
        }
    }

    pub(super) async fn command(&self) -> Outcome {
        match self {
            AnyStore::Memory(store) => outcome(store.apply(()).await),
            AnyStore::Disk(store) => add_costly(store).await,
        }
    }

    pub(super) async fn read(&self) -> Outcome {
        match self {
            AnyStore::Memory(store) => outcome(store.read(|_| compute(MACHINE_COST)).await),
            AnyStore::Disk(store) => outcome(store.barrier().await),
        }
    }
}

pub(super) struct Instance {
    pub(super) hardware: Hardware,
    pub(super) process: Process,
    pub(super) store: AnyStore,
    pub(super) shop: NodeHandle<Shop>,
    /// See [`Shop::stock`]. It can be read without a turn, like a session.
    pub(super) stock: Shared<BTreeSet<u64>>,
    /// The events that have been confirmed since the last probe that this instance has passed.
    pub(super) confirmed: RefCell<Vec<u64>>,
}

impl Instance {
    pub(super) async fn start(plan: &Plan, index: usize, hardware: Hardware) -> Result<Instance> {
        let host = &hardware.host;
        let process = Process::new("n1:4000,n2:4000,n3:4000").with_runtime(hardware.clone());
        let store = Store::on(directory(host, "store"));
        let store = match plan.engine {
            Engine::Memory => {
                let node = process.join(store.machine::<Counter>()).runtime(hardware.for_store_in_memory());
                AnyStore::Memory(node.bind(4000).expect(3).await?.into())
            }
            Engine::Disk => {
                let ledger = Ledger::open(directory(host, "engine"))?;
                ledger.hook.with(|hook| *hook = Some(hardware.ledger_hook()));
                AnyStore::Disk(process.join(store.disk_machine(ledger)).bind(4000).expect(3).await?.into())
            }
        };
        let shop = Shop::new(host, index, plan.handler_cost(index));
        let stock = shop.stock.clone();
        let shop = process.join(shop).runtime(hardware.clone());
        let shop = if plan.culprit.disturbs_disks() { shop.data("shop") } else { shop }.await?;
        Ok(Instance { hardware, process, store, shop, stock, confirmed: RefCell::default() })
    }

    /// Returns whether an event that has been confirmed since the last call is missing here.
    pub(super) fn has_missed_event(&self) -> bool {
        self.confirmed.take().iter().any(|number| !self.stock.with(|stock| stock.contains(number)))
    }

    pub(super) fn own_key(&self) -> String {
        let view = self.shop.view();
        let owner = |key: &String| view.owners(self.shop.kind(), key).next().map(|member| member.id);
        let mut keys = (0..1000).map(|number| number.to_string());
        keys.find(|key| owner(key) == Some(self.shop.id())).expect("a ready node owns keys")
    }
}
