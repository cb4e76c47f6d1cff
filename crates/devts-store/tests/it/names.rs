//! Tests that a store which is joined under a name consists only of the nodes with that name.

use devts::rt::Runtime;
use devts::{Result, sim};
use devts_fixtures::SECOND;
use devts_fixtures::store::hosts::{stop_all, with_hosts};
use devts_fixtures::store::machines::{Order, Stock};
use devts_nodes::backup::Backups;
use devts_store::{Store, StoreHandle, status};
use futures_util::future::{join_all, try_join3};

const SEEDS: &str = "n1:4000,n2:4000,n3:4000";

/// Starts a store with one node on each of three hosts. Its directories are named after the port.
async fn start(hosts: &[sim::Machine], name: Option<&str>, port: u16) -> Result<Vec<StoreHandle<Stock>>> {
    let start_node = async |host: &sim::Machine| {
        let store = Store::on(Runtime::disk(host, port.to_string().as_ref())?).machine::<Stock>();
        let mut node = devts::join(SEEDS, store).expect(3).bind(port).runtime(host.clone());
        if let Some(name) = name {
            node = node.name(name);
        }
        Ok(node.await?.into())
    };
    // A join that is dropped after the failure of another would release its port only later.
    join_all(hosts[..3].iter().map(start_node)).await.into_iter().collect()
}

#[test]
fn stores_with_different_names_share_nothing() {
    with_hosts(1, async |world, hosts| {
        let stores = try_join3(
            start(hosts, None, 4000),
            start(hosts, Some("east"), 4001),
            start(hosts, Some("west"), 4002),
        );
        let (unnamed, east, west) = stores.await?;
        for (nodes, boxes) in [(&unnamed, 1), (&east, 10), (&west, 100)] {
            assert_eq!(nodes[0].apply(Order::Tea(boxes)).await?, boxes);
            assert_eq!(nodes[2].apply(Order::Tea(boxes)).await?, 2 * boxes);
        }
        world.sleep(SECOND).await;
        let statuses = status(east[0].node()).await;
        assert_eq!(statuses.iter().filter(|(_, status)| status.as_ref().unwrap().leads).count(), 3);

        stop_all(&east).await?;
        let error = format!("{:?}", start(hosts, Some("north"), 4001).await.map(drop));
        assert!(error.contains("raft-store/stock#east"), "{error}");
        assert_eq!(start(hosts, Some("east"), 4001).await?[1].apply(Order::Tea(0)).await?, 20);
        Ok(())
    });
}

#[test]
fn named_store_restores_only_its_own_part_of_a_backup() {
    with_hosts(2, async |_, hosts| {
        let east = start(hosts, Some("east"), 4000).await?;
        let west = start(hosts, Some("west"), 4001).await?;
        east[0].apply(Order::Tea(1)).await?;
        west[0].apply(Order::Tea(2)).await?;
        let backup = Backups::new(east[0].node()).take().await?.into_bytes();
        stop_all(&west).await?;
        for directory in ["4002", "4003"] {
            Runtime::disk(&hosts[0], directory.as_ref())?.open("backup")?.write_at(0, &backup)?;
        }
        assert_eq!(start(hosts, Some("west"), 4002).await?[1].apply(Order::Tea(0)).await?, 2);
        let error = format!("{:?}", start(hosts, Some("north"), 4003).await.map(drop));
        assert!(error.contains("has no store of the kind `raft-store/stock#north`"), "{error}");
        Ok(())
    });
}

#[test]
fn named_store_without_a_state_machine_is_recognized() {
    assert!(Store::is_kind("raft-store#settings") && !Store::is_kind("raft-stores#settings"));
}
