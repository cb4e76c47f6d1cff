//! Files of a disk machine that do not match the Raft log next to them.

use super::ledger::{self, FILE};
use super::{Instance, directory, power_cycle, wipe};
use crate::hosts::{SECOND, with_hosts};
use devts::Result;
use devts::sim::World;
use devts_store::StoreError;

/// Appends four entries, of which a checkpoint drops the first ones from the Raft log.
async fn fill_past_a_checkpoint(world: &World, node: &Instance) -> Result {
    for _ in 0..2 {
        node.fill(2).await?;
        world.sleep(2 * SECOND).await;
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

/// Two nodes are rolled back completely. The third keeps its files, and returns before or after the new
/// history has reached their index.
#[test]
fn files_that_are_ahead_of_a_rolled_back_store_stop_their_node() {
    for new_commands in [0, 10] {
        with_hosts(6, async |world, hosts| {
            let nodes = Instance::start_all(&hosts[..3]).await?;
            nodes[0].store.apply("kept".into()).await?;
            world.sleep(2 * SECOND).await;
            let copied = [(0, "store"), (0, "engine"), (1, "store"), (1, "engine"), (2, "store")];
            let copies = copied.map(|(host, name)| {
                let disk = directory(&hosts[host], name);
                disk.list()
                    .unwrap()
                    .into_iter()
                    .map(|file| (disk.read(&file).unwrap(), file))
                    .collect::<Vec<_>>()
            });
            for _ in 0..5 {
                nodes[0].store.apply("rolled back".into()).await?;
            }
            world.sleep(2 * SECOND).await;
            let hosts: Vec<_> = hosts[..3].iter().map(|host| power_cycle(world, host)).collect();
            for ((host, name), files) in copied.into_iter().zip(copies) {
                wipe(&hosts[host], name);
                for (content, file) in files {
                    directory(&hosts[host], name).open(&file)?.write_at(0, &content)?;
                }
            }
            let nodes = Instance::start_all(&hosts[..2]).await?;
            for _ in 0..new_commands {
                nodes[0].store.apply("new".into()).await?;
            }
            let ahead = Instance::start(&hosts[2]).await?;
            assert_eq!(ahead.read().await, Err(StoreError::Stopped));
            ahead.assert_fails_with("which the Raft log does not have").await;
            Ok(())
        });
    }
}
