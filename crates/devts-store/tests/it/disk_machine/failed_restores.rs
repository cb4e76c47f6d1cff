//! Restores that a machine refuses, or whose command disappears.

use super::Instance;
use super::backups::{assert_all_have, backups, filled};
use devts::sim::{Machine, Shared, World};
use devts::{Error, Result};
use devts_fixtures::disks::{directory, power_cycle};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::ledger::Ledger;
use devts_fixtures::{SECOND, logs, wait_while};
use devts_nodes::backup::Backups;
use devts_store::{Store, StoreHandle};
use futures_util::future::{select, try_join_all};
use std::time::Duration;

fn unknown_schema() -> Result {
    Err(Error::msg("unknown schema"))
}

fn has_given_up_its_replica(host: &Machine) -> bool {
    directory(host, "store").list().unwrap().iter().any(|name| name.starts_with("replaced-"))
}

async fn until(world: &World, has_happened: impl Fn() -> bool) {
    wait_while(world, Duration::from_micros(100), || !has_happened()).await;
}

#[test]
fn backup_that_install_refuses_leaves_the_store_as_it_was() {
    for step in ["install", "received"] {
        with_hosts(1, async |_, hosts| {
            let (nodes, mut entries) = filled(hosts, 3, 10).await?;
            let backup = backups(&nodes[0]).take().await?;
            entries.push("later".into());
            nodes[0].store.apply("later".into()).await?;
            nodes.iter().for_each(|node| node.before(step, unknown_schema));
            let error = backups(&nodes[0]).replace(&backup).await.unwrap_err();
            assert!(format!("{error:?}").contains("unknown schema"), "{error:?}");
            assert!(!hosts.iter().any(has_given_up_its_replica));
            assert_all_have(&nodes, &entries).await
        });
    }
}

/// A node does not serve during its trial, and neither does its instance.
#[test]
fn one_instance_tries_the_backups_of_all_stores() {
    with_hosts(7, async |world, hosts| {
        let (nodes, _) = filled(hosts, 3, 10).await?;
        let installs = Shared::<Vec<usize>>::default();
        let start_second = async |(index, node): (usize, &Instance)| {
            let ledger = Ledger::open(directory(&hosts[index], "second engine"))?;
            let installs = installs.clone();
            node.before("install", move || {
                installs.with(|installs| installs.push(index));
                Ok(())
            });
            ledger.hook.set(node.hook.get());
            let store = Store::on(directory(&hosts[index], "second store")).disk_machine(ledger);
            Result::Ok(StoreHandle::from(node.process.join(store).name("second").await?))
        };
        let second = try_join_all(nodes.iter().enumerate().map(start_second)).await?;
        second[0].apply("tea".into()).await?;
        let client = Backups::new(nodes[0].store.node());
        let backup = client.take().await?;
        nodes[0].store.take_leadership().await?;
        second[2].take_leadership().await?;
        world.sleep(SECOND).await;
        installs.set(Vec::new());
        client.replace(&backup).await?;
        assert_eq!(installs.get()[..2], [1, 1]);
        Ok(())
    });
}

#[test]
fn single_node_tries_a_backup_without_risking_its_files() {
    with_hosts(2, async |_, hosts| {
        let node = Instance::start_expecting(&hosts[0], 1).await?;
        node.store.apply("tea".into()).await?;
        let backup = backups(&node).take().await?;
        node.store.apply("later".into()).await?;
        node.before("install", unknown_schema);
        backups(&node).replace(&backup).await.unwrap_err();
        assert_eq!(node.read().await?, ["tea", "later"]);
        Ok(())
    });
}

#[test]
fn follower_gets_its_state_back_if_the_command_disappears_after_the_trial() {
    with_hosts(3, async |world, hosts| {
        let (nodes, mut entries) = filled(hosts, 3, 10).await?;
        let client = backups(&nodes[0]);
        let backup = client.take().await?;
        entries.push("later".into());
        nodes[0].store.apply("later".into()).await?;
        assert_all_have(&nodes, &entries).await?;
        let has_tried = || nodes.iter().any(|node| node.entries.with(|entries| entries.len() == 3));
        select(Box::pin(client.replace(&backup)), Box::pin(until(world, has_tried))).await;
        assert_all_have(&nodes, &entries).await?;
        assert_eq!(logs::lines("they were deleted"), [""; 0]);
        Ok(())
    });
}

#[test]
fn instances_that_an_interrupted_restore_has_affected_leave_the_load_balancer() {
    for replaced in [1, 2] {
        with_hosts(4, async |world, hosts| {
            let (nodes, entries) = filled(hosts, 3, 10).await?;
            let client = backups(&nodes[0]);
            let backup = client.take().await?;
            let is_midway = || hosts.iter().filter(|host| has_given_up_its_replica(host)).count() == replaced;
            select(Box::pin(client.replace(&backup)), Box::pin(until(world, is_midway))).await;
            world.sleep(20 * SECOND).await;
            for (node, host) in nodes.iter().zip(hosts) {
                if replaced == 2 || has_given_up_its_replica(host) {
                    node.assert_cannot_serve("must be repeated");
                } else {
                    node.process.ready()?;
                    let problem = node.problem().await.unwrap();
                    assert!(problem.ends_with("A restore or a recovery is not complete"), "{problem}");
                }
            }
            client.replace(&backup).await?;
            assert_all_have(&nodes, &entries).await?;
            world.sleep(3 * SECOND).await;
            Ok(nodes.iter().try_for_each(|node| node.process.ready())?)
        });
    }
}

/// Follows the steps in `docs/backups.md`.
#[test]
fn previous_store_can_be_put_back_after_repeated_restores_have_failed() {
    with_hosts(5, async |world, hosts| {
        let (nodes, mut entries) = filled(hosts, 3, 10).await?;
        let client = backups(&nodes[0]);
        let backup = client.take().await?;
        entries.push("later".into());
        nodes[0].store.apply("later".into()).await?;
        let is_midway = || hosts.iter().filter(|host| has_given_up_its_replica(host)).count() == 2;
        select(Box::pin(client.replace(&backup)), Box::pin(until(world, is_midway))).await;
        world.sleep(5 * SECOND).await;
        nodes.iter().for_each(|node| node.before("received", unknown_schema));
        client.replace(&backup).await.unwrap_err();

        let hosts = Vec::from_iter(hosts[..3].iter().map(|host| power_cycle(world, host)));
        for disk in hosts.iter().map(|host| directory(host, "store")) {
            let (old, new): (Vec<_>, _) =
                disk.list()?.into_iter().partition(|name| name.starts_with("replaced-"));
            let prefix = &old[0][.."replaced-0123456789abcdef-".len()];
            assert!(old.iter().all(|name| name.starts_with(prefix)), "there is more than one set: {old:?}");
            new.iter().try_for_each(|name| disk.remove(name))?;
            old.iter().try_for_each(|name| disk.rename(name, &name[prefix.len()..]))?;
        }
        assert_all_have(&Instance::start_all(&hosts).await?, &entries).await
    });
}

/// Follows `docs/backups.md`. The trial of a single node ends before the step that fails.
#[test]
fn restore_continues_after_a_restart_if_only_the_real_install_has_failed() {
    with_hosts(6, async |world, hosts| {
        let node = Instance::start_expecting(&hosts[0], 1).await?;
        node.store.apply("tea".into()).await?;
        let backup = backups(&node).take().await?;
        node.store.apply("later".into()).await?;
        node.before("received", unknown_schema);
        backups(&node).replace(&backup).await.unwrap_err();
        node.assert_fails_with("unknown schema").await;
        let node = Instance::start_expecting(&power_cycle(world, &hosts[0]), 1).await?;
        assert_eq!(node.read().await?, ["tea"]);
        Ok(())
    });
}
