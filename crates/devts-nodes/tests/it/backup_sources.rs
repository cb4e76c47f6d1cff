//! A backup reads from a replica that works, even if the preferred instance is sick.

use devts::sim::{Fault, Machine, World};
use devts::{Process, Result};
use devts_fixtures::nodes::Quiet;
use devts_fixtures::store::hosts::{start_all, with_hosts};
use devts_fixtures::store::machines::Stock;
use devts_fixtures::{SECOND, timeout};
use devts_nodes::backup::Backups;
use devts_nodes::{Kv, KvHandle};
use devts_store::StoreHandle;

fn contains(file: &[u8], text: &str) -> bool {
    file.windows(text.len()).any(|window| window == text.as_bytes())
}

async fn backups(world: &World) -> Result<Backups> {
    let process = Process::new("n1:4000,n2:4000,n3:4000").with_runtime(world.machine("client"));
    let guest = process.join_as_guest(Quiet).await?;
    world.sleep(SECOND).await;
    Ok(Backups::new(&guest))
}

/// `afflict` gets the first replica, which the backup prefers.
fn assert_store_is_backed_up(afflict: impl FnOnce(&World, &[Machine], &StoreHandle<Stock>)) {
    with_hosts(1, async |world, hosts| {
        let stores = start_all::<Stock>(&hosts[..3]).await?;
        stores[0].put("drink", "coffee").await?;
        let backups = backups(world).await?.prefer(stores[0].node().address());
        afflict(world, hosts, &stores[0]);
        for _ in 0..15 {
            _ = stores[1].put("drink", "water").await;
            world.sleep(SECOND).await;
        }
        stores[1].put("drink", "green tea").await?;
        let backup = timeout(world, 10 * SECOND, backups.take()).await.expect("it does not wait")?;
        assert!(contains(&backup.into_bytes(), "green tea"));
        Ok(())
    });
}

#[test]
fn store_is_backed_up_beside_a_replica_that_is_cut_off_from_its_peers() {
    assert_store_is_backed_up(|world, hosts, _| {
        world.apply(&Fault::partition(hosts[0].id(), [hosts[1].id(), hosts[2].id()])).unwrap();
    });
}

#[test]
fn store_is_backed_up_beside_a_replica_whose_disk_hangs() {
    assert_store_is_backed_up(|_, hosts, _| hosts[0].disk().set_speed(Some(1)));
}

#[test]
fn store_is_backed_up_beside_a_silent_replica() {
    assert_store_is_backed_up(|world, _, store| {
        let hang = store.node().call(|_, cx| Box::pin(cx.sleep(600 * SECOND)));
        world.spawn(async move { _ = hang.await });
    });
}

#[test]
fn map_is_backed_up_without_waiting_for_a_silent_replica() {
    with_hosts(1, async |world, hosts| {
        let mut maps: Vec<KvHandle> = Vec::new();
        for host in &hosts[..3] {
            let process = Process::new("n1:4000").with_runtime(host.clone());
            maps.push(process.join(Kv::default()).bind(4000).data("kv").await?.into());
        }
        maps[0].put("drink", "green tea").await?;
        let backups = backups(world).await?.prefer(maps[0].node().address());
        world.apply(&Fault::pause(hosts[2].id(), 600 * SECOND))?;
        let backup = timeout(world, SECOND, backups.take()).await.expect("it does not wait")?;
        assert!(contains(&backup.into_bytes(), "green tea"));
        Ok(())
    });
}
