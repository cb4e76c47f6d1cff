//! A backup contains every kind with persistent data, or fails. A partial backup that succeeds would replace
//! the last complete file.

use super::power_off;
use devts::rt::Runtime;
use devts::sim::{Machine, World};
use devts::{Node, NodeHandle};
use devts_fixtures::{MINUTE, SECOND, error_chain, with_world};
use devts_nodes::backup::Backups;
use devts_store::{Store, StoreHandle};

const SEED_ADDRESS: &str = "n1:4000";

#[derive(Default)]
struct Ledger(Vec<u32>);

#[devts::node("ledger")]
impl Node for Ledger {
    #[snapshot]
    fn snapshot(&self) -> Vec<u32> {
        self.0.clone()
    }

    #[restore]
    fn restore(&mut self, orders: Vec<u32>) {
        self.0 = orders;
    }
}

async fn start_store(machine: &Machine, name: &str) -> NodeHandle<Store> {
    let machine = machine.start();
    let disk = Runtime::disk(&machine, "store".as_ref()).unwrap();
    let builder = devts::join(SEED_ADDRESS, Store::on(disk)).name(name).runtime(machine);
    builder.bind(4000).expect(1).bootstrap(true).await.unwrap()
}

async fn start_ledger(machine: &Machine) -> NodeHandle<Ledger> {
    let builder = devts::join(SEED_ADDRESS, Ledger::default()).runtime(machine.start()).must_join();
    builder.bind(4000).bootstrap(true).data("ledger").await.unwrap()
}

/// Two stores and a ledger, each on a machine of its own, in the order of the fields.
struct Shop {
    machines: [Machine; 3],
    us: NodeHandle<Store>,
    eu: NodeHandle<Store>,
    ledger: NodeHandle<Ledger>,
}

impl Shop {
    /// Starts the nodes, writes to each, and lets them run for ten minutes.
    async fn start(world: &World) -> Shop {
        let machines = ["n1", "n2", "n3"].map(|name| world.machine(name));
        let us = start_store(&machines[0], "us").await;
        let eu = start_store(&machines[1], "eu").await;
        let ledger = start_ledger(&machines[2]).await;
        world.sleep(10 * SECOND).await;
        for store in [&us, &eu] {
            StoreHandle::from(store.clone()).put("customer", "ada").await.unwrap();
        }
        ledger.with(|ledger, _| ledger.0.push(1)).await.unwrap();
        world.sleep(10 * MINUTE).await;
        Shop { machines, us, eu, ledger }
    }

    /// Takes a backup ten minutes from now, and returns the number of its parts.
    async fn back_up_later(&self, world: &World) -> Result<usize, String> {
        world.sleep(10 * MINUTE).await;
        let backup = Backups::new(&self.us).take().await;
        backup.map(|backup| backup.parts().len()).map_err(error_chain)
    }
}

#[track_caller]
fn assert_complete_or_failed(parts: Result<usize, String>) {
    if let Ok(parts) = parts {
        assert_eq!(parts, 3, "the backup has succeeded without some of its parts");
    }
}

#[test]
fn backup_contains_all_kinds_while_they_run() {
    with_world(1, async |world| {
        let shop = Shop::start(world).await;
        assert_eq!(shop.back_up_later(world).await, Ok(3));
    });
}

#[test]
fn backup_does_not_omit_a_crashed_node() {
    with_world(1, async |world| {
        let shop = Shop::start(world).await;
        power_off(world, [&shop.machines[2]]);
        assert_complete_or_failed(shop.back_up_later(world).await);
    });
}

#[test]
fn backup_does_not_omit_a_stopped_store() {
    with_world(1, async |world| {
        let shop = Shop::start(world).await;
        shop.eu.stop().await.unwrap();
        assert_complete_or_failed(shop.back_up_later(world).await);
    });
}

#[test]
fn backup_does_not_omit_a_store_that_stays_down_after_a_power_failure() {
    with_world(1, async |world| {
        let mut shop = Shop::start(world).await;
        power_off(world, &shop.machines);
        shop.us = start_store(&shop.machines[0], "us").await;
        shop.ledger = start_ledger(&shop.machines[2]).await;
        assert_complete_or_failed(shop.back_up_later(world).await);
    });
}
