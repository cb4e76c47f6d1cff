//! Files of a disk machine that do not match the Raft log next to them.

use super::{Instance, UNTIL_SYNCED};
use devts::data::DataError;
use devts::errors::JoinError;
use devts::sim::{self, World};
use devts::{Error, Result};
use devts_fixtures::disks::{directory, permit_another_cluster, power_cycle, wipe};
use devts_fixtures::logs;
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::ledger::{self, FILE, Hook, Ledger};
use devts_store::StoreError;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Appends four entries, of which a checkpoint drops the first ones from the Raft log.
pub(super) async fn fill_past_a_checkpoint(world: &World, node: &Instance) -> Result {
    for _ in 0..2 {
        node.fill(2).await?;
        world.sleep(UNTIL_SYNCED).await;
    }
    Ok(())
}

#[test]
fn deleted_and_outdated_files_are_repaired_from_the_only_intact_node() {
    for intact in 0..3 {
        with_hosts(1, async |world, hosts| {
            let nodes = Instance::start_all(&hosts[..3]).await?;
            let outdated = (intact + 1) % 3;
            nodes[outdated].fill(1).await?;
            let copy = directory(&hosts[outdated], "engine").read(FILE)?;
            fill_past_a_checkpoint(world, &nodes[0]).await?;
            let expected = nodes[0].read().await?;
            let hosts: Vec<_> = hosts[..3].iter().map(|host| power_cycle(world, host)).collect();
            wipe(&hosts[(intact + 2) % 3], "engine");
            wipe(&hosts[outdated], "engine");
            directory(&hosts[outdated], "engine").open(FILE)?.write_at(0, &copy)?;
            for node in &Instance::start_all(&hosts).await? {
                assert!(node.read().await? == expected);
            }
            Ok(())
        });
    }
}

#[test]
fn single_node_without_its_files_serves_nothing() {
    with_hosts(2, async |world, hosts| {
        Instance::start_expecting(&hosts[0], 1).await?.fill(1).await?;
        let host = power_cycle(world, &hosts[0]);
        wipe(&host, "engine");
        let node = Instance::start_expecting(&host, 1).await?;
        assert!(matches!(node.read().await, Err(StoreError::Invalid { .. })));
        assert!(matches!(node.store.apply("tea".into()).await, Err(StoreError::Invalid { .. })));
        node.assert_cannot_serve("missing or outdated");
        Ok(())
    });
}

#[test]
fn empty_store_directory_replaces_files_that_have_diverged() {
    with_hosts(3, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        fill_past_a_checkpoint(world, &nodes[0]).await?;
        let host = power_cycle(world, &hosts[2]);
        wipe(&host, "store");
        let node = Instance::start(&host).await?;
        node.entries.with(|entries| entries.push("diverged".into()));
        assert_eq!(node.store.apply("tea".into()).await?, 5);
        Ok(())
    });
}

#[test]
fn files_of_another_store_are_neither_overwritten_nor_adopted() {
    with_hosts(4, async |world, hosts| {
        let alone = Instance::start_expecting(&hosts[3], 1).await?;
        alone.fill(1).await?;
        alone.store.node().stop().await?;
        let before = directory(&hosts[3], "engine").read(FILE)?;
        permit_another_cluster(&hosts[0]);
        let others = Instance::start_all(&hosts[..3]).await?;
        others[0].fill(2).await?;
        for voters in [1, 3] {
            let host = power_cycle(world, &hosts[3]);
            wipe(&host, "store");
            match Instance::start_expecting(&host, voters).await {
                Ok(node) => node.assert_fails_with("data of another store").await,
                Err(error) => assert!(format!("{error:?}").contains("data of another store"), "{error:?}"),
            }
            assert!(directory(&host, "engine").read(FILE)? == before);
        }
        Ok(())
    });
}

#[test]
fn join_error_names_the_problem_of_the_directory_and_keeps_its_variant() {
    with_hosts(11, async |_, hosts| {
        let _lock = directory(&hosts[0], "store").lock(".machine-lock")?;
        let error = Instance::start_expecting(&hosts[0], 1).await.err().unwrap();
        assert!(error.to_string().contains("another node uses the directory: stop it"), "{error}");
        assert_eq!(format!("{error:#}"), error.to_string(), "the cause is printed once");
        assert!(!error.to_string().contains("hook"), "{error}");
        let Some(JoinError::Hook(cause)) = error.downcast_ref() else { panic!("{error:?}") };
        assert!(matches!(cause.downcast_ref(), Some(JoinError::Data { source: DataError::InUse, .. })));
        Ok(())
    });
}

#[test]
fn join_error_names_a_position_that_cannot_be_read() {
    with_hosts(12, async |_, hosts| {
        ledger::write(&*directory(&hosts[0], "engine"), Some(b"other bytes"), &[])?;
        let error = Instance::start_expecting(&hosts[0], 1).await.err().unwrap().to_string();
        assert!(error.contains("`applied` must return the bytes") && !error.contains("hook"), "{error}");
        Ok(())
    });
}

#[test]
fn existing_files_become_the_initial_state() {
    with_hosts(5, async |_, hosts| {
        ledger::write(&*directory(&hosts[0], "engine"), None, &["imported".into()])?;
        let first = Instance::start_expecting(&hosts[0], 1).await?;
        assert_eq!(first.read().await?, ["imported"]);
        for node in Instance::start_all(&hosts[1..3]).await? {
            assert_eq!(node.read().await?, ["imported"]);
        }
        Ok(())
    });
}

/// Each seed gives the disks other random ids.
#[test]
fn database_on_any_one_of_three_new_instances_is_imported() {
    for seed in 0..6 {
        with_hosts(seed, async |_, hosts| {
            // Even new files can have records, such as a schema.
            for host in &hosts[..3] {
                ledger::write(&*directory(host, "engine"), None, &["schema".into()])?;
            }
            let source = &hosts[seed as usize % 3];
            ledger::write(&*directory(source, "engine"), None, &["schema".into(), "imported".into()])?;
            let nodes = Instance::start_all(&hosts[..3]).await?;
            nodes[seed as usize % 3].import().await?;
            for node in nodes {
                assert_eq!(node.read().await?, ["schema", "imported"]);
            }
            Ok(())
        });
    }
}

#[test]
fn database_that_is_copied_in_after_an_incomplete_first_start_is_imported() {
    for seed in 0..6 {
        with_hosts(seed, async |world, hosts| {
            let waiting = Instance::start_all(&hosts[..2]).await?;
            let hosts: Vec<_> = hosts[..3].iter().map(|host| power_cycle(world, host)).collect();
            drop(waiting);
            ledger::write(&*directory(&hosts[0], "engine"), None, &["imported".into()])?;
            for node in Instance::start_all(&hosts).await? {
                assert_eq!(node.read().await?, ["imported"]);
            }
            Ok(())
        });
    }
}

#[test]
fn database_that_is_too_late_for_the_first_start_is_replaced_with_a_warning() {
    with_hosts(7, async |_, hosts| {
        Instance::start_all(&hosts[..3]).await?[0].store.apply("tea".into()).await?;
        assert_eq!(Instance::start(&hosts[3]).await?.read().await?, ["tea"]);
        assert_eq!(logs::count("A database is imported only"), 0);
        ledger::write(&*directory(&hosts[4], "engine"), None, &[vec![0; 1000].into()])?;
        assert_eq!(Instance::start(&hosts[4]).await?.read().await?, ["tea"]);
        assert_eq!(logs::count("A database is imported only"), 1);
        Ok(())
    });
}

#[test]
fn database_that_is_moved_after_an_incomplete_first_start_is_imported() {
    with_hosts(8, async |world, hosts| {
        ledger::write(&*directory(&hosts[0], "engine"), None, &["imported".into()])?;
        let waiting = Instance::start_all(&hosts[..2]).await?;
        let hosts: Vec<_> = hosts[..3].iter().map(|host| power_cycle(world, host)).collect();
        drop(waiting);
        wipe(&hosts[0], "engine");
        ledger::write(&*directory(&hosts[2], "engine"), None, &["imported".into()])?;
        for node in Instance::start_all(&hosts).await? {
            assert_eq!(node.read().await?, ["imported"]);
        }
        Ok(())
    });
}

/// Starts a single node with two entries, whose snapshot fails after `readable` records.
async fn start_with_failing_snapshot(host: &sim::Machine, readable: usize) -> Result<Instance> {
    ledger::write(&*directory(host, "engine"), None, &["tea".into(), "cake".into()])?;
    let ledger = Ledger::open(directory(host, "engine"))?;
    let records = AtomicUsize::new(0);
    let hook: Hook = Arc::new(move |method| {
        let fails = method == "record" && records.fetch_add(1, Relaxed) == readable;
        if fails { Err(Error::msg("no such table")) } else { Ok(()) }
    });
    ledger.hook.with(|slot| *slot = Some(hook));
    Instance::start_with(host, 1, ledger).await
}

#[test]
fn node_starts_with_a_warning_if_its_first_snapshot_has_no_readable_record() {
    with_hosts(9, async |_, hosts| {
        let node = start_with_failing_snapshot(&hosts[0], 0).await?;
        assert_eq!(node.store.apply("milk".into()).await?, 3);
        assert!(logs::lines("they count as empty")[0].contains("no such table"));
        Ok(())
    });
}

#[test]
fn node_does_not_start_if_a_database_to_import_is_readable_only_in_part() {
    with_hosts(10, async |_, hosts| {
        let error = start_with_failing_snapshot(&hosts[0], 1).await.err().unwrap();
        assert!(format!("{error:?}").contains("`snapshot` has failed: no such table"), "{error:?}");
        Ok(())
    });
}
