//! One instance of the simulated service, which has the ready-made nodes, a store and a plain node.

use super::board::Board;
use super::hardware::Hardware;
use super::plan::Plan;
use super::shop::Shop;
use super::store::AnyStore;
use super::web::Web;
use devts::sim::Shared;
use devts::{NodeHandle, Process, Result};
use std::cell::RefCell;
use std::collections::BTreeSet;

pub(super) const SEEDS: &str = "n1:4000,n2:4000,n3:4000";

pub(super) struct Instance {
    pub(super) hardware: Hardware,
    pub(super) process: Process,
    pub(super) web: Web,
    pub(super) store: AnyStore,
    pub(super) shop: NodeHandle<Shop>,
    /// See [`Shop::stock`]. It can be read without a turn, like a session.
    pub(super) stock: Shared<BTreeSet<u64>>,
    /// The events that have been confirmed since the last probe that this instance has passed, each with the
    /// index of its emitter.
    pub(super) confirmed: RefCell<Vec<(usize, u64)>>,
}

impl Instance {
    pub(super) async fn start(
        plan: &Plan,
        index: usize,
        hardware: Hardware,
        board: &Board,
    ) -> Result<Instance> {
        let process = Process::new(SEEDS).with_data("data").with_runtime(hardware.clone());
        let web = Web::join(&process).await?;
        web.subscribe(index, board).await?;
        let store = AnyStore::join(&process, plan.engine, &hardware).await?;
        store.subscribe(index, board.clone());
        let shop = Shop::new(&hardware.host, index, plan.handler_cost(index));
        let stock = shop.stock.clone();
        let shop = process.join(shop);
        let shop = if plan.culprit.disturbs_disks() { shop.data("shop") } else { shop }.await?;
        Ok(Instance { hardware, process, web, store, shop, stock, confirmed: RefCell::default() })
    }

    /// Returns what a load balancer learns from a probe.
    pub(super) fn probe(&self) -> std::result::Result<(), String> {
        match self.hardware.is_running() {
            true => self.process.can_serve().map_err(|reason| reason.to_string()),
            false => Err("no response".into()),
        }
    }

    /// Returns the emitters of the events that have been confirmed since the last call, and are missing here.
    pub(super) fn emitters_of_missed_events(&self) -> Vec<usize> {
        let is_missing = |(_, number): &(usize, u64)| !self.stock.with(|stock| stock.contains(number));
        self.confirmed.take().into_iter().filter(is_missing).map(|(emitter, _)| emitter).collect()
    }

    pub(super) fn own_key(&self) -> String {
        let view = self.shop.view();
        let owner = |key: &String| view.owners(self.shop.kind(), key).next().map(|member| member.id);
        let mut keys = (0..1000).map(|number| number.to_string());
        keys.find(|key| owner(key) == Some(self.shop.id())).expect("a ready node owns keys")
    }
}
