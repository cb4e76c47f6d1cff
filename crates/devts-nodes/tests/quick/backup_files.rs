//! Tests that a backup file in a data directory is either restored or reported.

use devts::rt::Runtime;
use devts::sim::{Machine, World};
use devts::{Process, Result};
use devts_fixtures::store::download;
use devts_fixtures::store::hosts::stop_all;
use devts_fixtures::{logs, try_with_world};
use devts_nodes::Services;
use devts_nodes::backup::{Backup, Backups};
use devts_nodes::store::{RemoteStore, Store, StoreHandle};
use futures_util::future::try_join_all;
use std::time::Duration;

async fn start(host: &Machine, directory: &str) -> Result<StoreHandle> {
    let store = Store::on(Runtime::disk(host, directory.as_ref())?);
    Ok(devts::join("n1:4000,n2:4000,n3:4000", store).runtime(host.clone()).bind(4000).expect(3).await?.into())
}

async fn start_all(hosts: &[Machine; 3], directories: [&str; 3]) -> Result<Vec<StoreHandle>> {
    try_join_all(hosts.iter().zip(directories).map(|(host, directory)| start(host, directory))).await
}

fn place(host: &Machine, directory: &str, name: &str, backup: &[u8]) -> Result {
    Ok(Runtime::disk(host, directory.as_ref())?.open(name)?.write_at(0, backup)?)
}

/// Runs `test` on three stopped hosts whose directory `old` has a store. It gets a backup with a key that was
/// deleted afterwards.
fn after_a_mistake(test: impl AsyncFnOnce(&World, [Machine; 3], &[u8]) -> Result) {
    try_with_world(1, async |world| {
        let hosts = ["n1", "n2", "n3"].map(|name| world.machine(name));
        let stores = start_all(&hosts, ["old"; 3]).await?;
        stores[0].put("key", "value").await?;
        let backup = download(RemoteStore::new(stores[0].node(), stores[1].node().id())).await?;
        stores[0].delete("key").await?;
        stop_all(&stores).await?;
        logs::capture();
        test(world, hosts, &backup).await
    });
}

#[test]
fn backup_next_to_an_existing_store_is_reported() {
    after_a_mistake(async |_, hosts, backup| {
        place(&hosts[0], "old", "backup", backup)?;
        let stores = start_all(&hosts, ["old"; 3]).await?;
        assert_eq!(stores[0].get("key").await?, None);
        assert_eq!(logs::count("not restoring the backup"), 1);
        Ok(())
    });
}

#[test]
fn backup_under_another_name_prevents_an_empty_store_until_it_is_renamed() {
    after_a_mistake(async |world, hosts, backup| {
        let others = try_join_all(hosts[1..].iter().map(|host| start(host, "new"))).await?;
        world.sleep(Duration::from_secs(5)).await;
        place(&hosts[0], "new", "monday.bak", backup)?;
        let error = format!("{:?}", start(&hosts[0], "new").await.unwrap_err());
        assert!(error.contains("monday.bak"), "{error}");

        Runtime::disk(&hosts[0], "new".as_ref())?.rename("monday.bak", "backup")?;
        let first = start(&hosts[0], "new").await?;
        assert!(first.get("key").await?.is_some());

        // A restart with the file still in place does not restore it again.
        first.put("key", "later").await?;
        stop_all(&Vec::from_iter(others.into_iter().chain([first]))).await?;
        let stores = start_all(&hosts, ["new"; 3]).await?;
        assert_eq!(stores[0].get("key").await?.unwrap().value, "later");
        Ok(())
    });
}

#[test]
fn backup_under_another_name_does_not_prevent_joining_an_existing_store() {
    after_a_mistake(async |_, hosts, backup| {
        let _others = try_join_all(hosts[1..].iter().map(|host| start(host, "old"))).await?;
        place(&hosts[0], "new", "monday.bak", backup)?;
        assert_eq!(start(&hosts[0], "new").await?.get("key").await?, None);
        assert_eq!(logs::count("not restoring the backup"), 1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn backup_is_restored_over_the_network_on_nodes_that_must_not_bootstrap() {
    after_a_mistake(async |world, hosts, backup| {
        let surplus = world.machine("n4");
        let start = async |host: &Machine| {
            let store = Store::on(Runtime::disk(host, "new".as_ref())?);
            let node = devts::join("n1:4000,n2:4000,n3:4000", store).runtime(host.clone()).bind(4000);
            Result::Ok(StoreHandle::from(node.expect(3).bootstrap(false).await?))
        };
        let stores = try_join_all(hosts.iter().chain([&surplus]).map(start)).await?;
        assert!(stores[0].get("key").await.is_err());
        Backups::new(stores[1].node()).restore(&Backup::from_bytes(backup.to_vec())?).await?;
        for store in stores {
            assert!(store.get("key").await?.is_some());
        }
        Ok(())
    });
}

#[tokio::test]
async fn services_refuse_an_empty_store_if_the_backup_is_in_another_directory() -> Result {
    let process = Process::temporary()?;
    let store = Services::start(&process).await?.store().clone();
    store.put("key", "value").await?;
    let backup = download(RemoteStore::new(store.node(), store.node().id())).await?;
    for name in ["backup", &format!("kv{}backup", std::path::MAIN_SEPARATOR), "shop.backup"] {
        let new = Process::temporary()?;
        new.disk("kv")?;
        let misplaced = new.data_dir()?.join(name);
        std::fs::write(&misplaced, &backup)?;
        let error = format!("{:?}", Services::start(&new).await.unwrap_err());
        assert!(error.contains(misplaced.to_str().unwrap()), "{error}");

        std::fs::rename(misplaced, new.path("queues")?.join("backup"))?;
        let restarted = Process::new(()).with_data(new.data_dir()?);
        assert!(Services::start(&restarted).await?.store().get("key").await?.is_some());
        restarted.stop().await?;
    }
    process.stop().await
}
