//! Errors and panics of a disk machine.

use super::{Instance, UNTIL_SYNCED, leader};
use devts::{Error, Result};
use devts_fixtures::disks::{directory, power_cycle};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::ledger;
use devts_fixtures::{SECOND, logs};
use devts_store::StoreError;
use std::io::{self, ErrorKind};

#[test]
fn failure_of_a_disk_machine_stops_only_its_node() {
    let error: fn() -> Result = || Err(Error::msg("bad sector"));
    let shortage = || Err(io::Error::new(ErrorKind::OutOfMemory, "bad sector").into());
    for (method, hook) in [("apply", error), ("sync", shortage), ("apply", || panic!("bad sector"))] {
        with_hosts(1, async |world, hosts| {
            let nodes = Instance::start_all(&hosts[..3]).await?;
            let broken = leader(world, &nodes).await;
            let other = &nodes[(broken + 1) % 3];
            nodes[broken].before(method, hook);
            other.fill(1).await?;
            nodes[broken].assert_fails_with("bad sector").await;
            other.fill(1).await?;
            let restarted = Instance::start(&power_cycle(world, &hosts[broken])).await?;
            assert_eq!(restarted.read().await?.len(), 2);
            Ok(())
        });
    }
}

#[test]
fn files_whose_sync_has_failed_are_not_trusted_after_a_restart() {
    let error: fn() -> Result = || Err(Error::msg("bad sector"));
    let panic = || panic!("bad sector");
    for (hook, place, file) in [(error, "engine", ledger::FILE), (panic, "store", "failed-sync")] {
        with_hosts(1, async |world, hosts| {
            let nodes = Instance::start_all(&hosts[..3]).await?;
            nodes[1].fill(1).await?;
            world.sleep(UNTIL_SYNCED).await;
            nodes[0].before("sync", hook);
            nodes[1].fill(1).await?;
            nodes[0].assert_fails_with("bad sector").await;

            let host = power_cycle(world, &hosts[0]);
            let refusal = Instance::start(&host).await.err().expect("the start is refused").to_string();
            assert!(refusal.contains("failed-sync") && refusal.contains("bad sector"), "{refusal}");

            directory(&host, place).remove(file)?; // the two remedies that the error names
            assert_eq!(Instance::start(&host).await?.read().await?.len(), 2);
            Ok(())
        });
    }
}

#[test]
fn machine_with_a_full_disk_waits_for_free_space() {
    with_hosts(2, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[0].read().await?;
        nodes[0].before("apply", || Err(io::Error::from(ErrorKind::StorageFull).into()));
        nodes[1].fill(2).await?;
        assert_eq!(nodes[0].read().await, Err(StoreError::StorageFull));
        assert_eq!(nodes[0].store.apply("tea".into()).await, Err(StoreError::StorageFull));
        nodes[0].assert_cannot_serve("is full");
        nodes[0].before("apply", || Ok(()));
        world.sleep(2 * SECOND).await;
        assert_eq!(nodes[0].store.apply("tea".into()).await?, 3);
        world.sleep(10 * SECOND).await;
        Ok(nodes[0].process.ready()?)
    });
}

#[test]
fn full_disk_is_recognized_in_a_boxed_error() {
    with_hosts(2, async |_, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[0].read().await?;
        nodes[0].before("apply", || Err(Error::from_boxed(io::Error::from(ErrorKind::StorageFull).into())));
        nodes[1].fill(2).await?;
        assert_eq!(nodes[0].read().await, Err(StoreError::StorageFull));
        Ok(())
    });
}

#[test]
fn failing_snapshot_is_logged_and_retried_and_stops_no_node() {
    with_hosts(3, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[0].fill(1).await?;
        world.sleep(SECOND).await;
        nodes.iter().for_each(|node| node.before("snapshot", || Err(Error::msg("too many readers"))));
        let new = Instance::start(&hosts[3]).await?;
        world.sleep(10 * SECOND).await;
        assert!(logs::count("`snapshot` has failed: too many readers") > 0);
        assert!(new.process.can_serve().is_err());
        nodes.iter().for_each(|node| node.before("snapshot", || Ok(())));
        assert_eq!(new.read().await?.len(), 1);
        Ok(())
    });
}

#[test]
fn leader_whose_machine_has_a_full_disk_hands_over() {
    with_hosts(4, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        let full = leader(world, &nodes).await;
        nodes[full].before("apply", || Err(io::Error::from(ErrorKind::StorageFull).into()));
        nodes[(full + 1) % 3].fill(1).await?;
        world.sleep(10 * SECOND).await;
        assert_ne!(leader(world, &nodes).await, full);
        assert_eq!(nodes[full].gauge("devts_store_term").await, 2);
        Ok(())
    });
}

#[test]
fn new_node_joins_although_the_leader_cannot_take_a_snapshot() {
    with_hosts(5, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[0].fill(1).await?;
        nodes[leader(world, &nodes).await].before("snapshot", || Err(Error::msg("no such file")));
        let new = Instance::start(&hosts[3]).await?;
        world.sleep(15 * SECOND).await;
        assert_eq!(new.read().await?.len(), 1);
        Ok(())
    });
}
