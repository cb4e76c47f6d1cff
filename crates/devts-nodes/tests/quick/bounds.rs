//! Tests that the bounds of a node and of a store are announced at 80 %.

use devts::rt::Runtime;
use devts::{Cluster, Config, Result};
use devts_fixtures::{SECOND, logs, try_with_world};
use devts_nodes::Hub;
use devts_nodes::store::{At, Machine, Store, StoreHandle};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;

/// Waits for the next report, and returns the percentage of a bound that is in use.
pub(crate) async fn usage(node: &Cluster, bound: &str) -> Option<u64> {
    node.sleep(3 * SECOND).await;
    let stats = node.stats().await.unwrap();
    let gauge = stats.labeled_gauges.iter().find(|gauge| gauge.name == "devts_bound_used_percent")?;
    gauge.series.get(bound).copied()
}

#[derive(Default, Serialize, Deserialize)]
struct Archive(Vec<String>);

#[derive(Serialize, Deserialize)]
enum Order {
    Add(String),
    SetTimers(u32),
    Clear,
}

impl Machine for Archive {
    const NAME: &'static str = "archive";
    const MAX_BYTES: usize = 12 << 20;
    type Command = Order;
    type Reply = ();

    fn apply(&mut self, order: Order, at: &mut At) {
        match order {
            Order::Add(text) => self.0.push(text),
            Order::SetTimers(count) => (0..count).for_each(|key| {
                at.timers::<Self>().set_after(&key.to_string(), 3600 * SECOND, &Order::Clear).unwrap();
            }),
            Order::Clear => self.0.clear(),
        }
    }
}

fn with_store(test: impl AsyncFnOnce(StoreHandle<Archive>) -> Result) {
    logs::capture();
    try_with_world(1, async |world| {
        let machine: Arc<dyn Runtime> = Arc::new(world.machine("n1"));
        let store = Store::on(machine.disk(Path::new("store"))?).machine::<Archive>();
        test(devts::join((), store).expect(1).runtime(machine).await?.into()).await
    });
}

#[test]
fn map_of_a_store_is_announced_at_80_percent() {
    with_store(async |store| {
        for key in 0..12 {
            store.put(key.to_string(), vec![0; 512 << 10]).await?;
        }
        assert_eq!(usage(store.node(), "store_map").await, Some(75));
        assert_eq!(logs::count("% of its limit"), 0);
        store.put("12", vec![0; 512 << 10]).await?;
        assert_eq!(usage(store.node(), "store_map").await, Some(81));
        assert_eq!(logs::count("`store_map` is at 81 %"), 1);
        store.delete("0").await?;
        assert_eq!(usage(store.node(), "store_map").await, Some(75));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn leases_of_a_store_count_towards_their_own_bound() {
    with_store(async |store| {
        for number in 0..150 {
            store.lease(&format!("{number:0>500}")).spawn(async |lease| Ok(_ = lease.once(1).await?));
        }
        assert_eq!(usage(store.node(), "store_leases").await, Some(1));
        assert_eq!(usage(store.node(), "store_map").await, Some(0));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn state_that_grows_quickly_is_announced_well_before_it_is_full() {
    // The size is known only as of the last compaction, so the result depends on when those happen.
    for kibibytes in [200, 300, 500] {
        with_store(async |store| {
            let mut added = 0;
            while logs::count("`store_state` is at") == 0 {
                store.apply(Order::Add("x".repeat(kibibytes << 10))).await?;
                store.node().sleep(SECOND / 2).await;
                added += kibibytes << 10;
            }
            let percent = added * 100 / Archive::MAX_BYTES;
            assert!((80..=99).contains(&percent), "announced at {percent} %");
            Ok(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn timers_are_announced_at_80_percent() {
    with_store(async |store| {
        store.apply(Order::SetTimers(80_000)).await?;
        assert_eq!(usage(store.node(), "store_timers").await, Some(80));
        assert_eq!(logs::count("`store_timers` is at 80 %"), 1);
        Ok(())
    });
}

#[test]
fn members_connections_and_series_are_announced_at_80_percent() {
    logs::capture();
    try_with_world(1, async |world| {
        let mut config = Config::lan();
        config.engine.max_members = 5;
        config.connections = 10;
        let mut nodes = Vec::new();
        for number in 1..=4 {
            let machine: Arc<dyn Runtime> = Arc::new(world.machine(&format!("n{number}")));
            let builder = devts::join("n1:2233", Hub::default()).bind(format!("n{number}:2233"));
            nodes.push(builder.config(config.clone()).runtime(machine).await?);
            assert_eq!(usage(&nodes[0], "members").await, Some(20 * number));
            assert_eq!(usage(&nodes[0], "connections").await, Some(10 * (number - 1)));
            assert_eq!(logs::count("% of its limit"), if number < 4 { 0 } else { 4 });
        }
        let products: Vec<String> = (0..205).map(|product| product.to_string()).collect();
        nodes[0].set_labeled_gauge("stock", "items", "product", products.iter().map(|name| (&**name, 1)));
        assert_eq!(usage(&nodes[0], "gauge_series").await, Some(80));
        assert_eq!(logs::count("`stock` omits new values"), 1);
        Ok(())
    });
}
