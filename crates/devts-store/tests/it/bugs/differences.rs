//! Replicas whose states differ, and comparisons that cannot complete.

use super::{Bug, Instance, Kind, Setup, UNLUCKY};
use devts::sim::{Machine, World};
use devts::{Error, Result};
use devts_fixtures::disks::{directory, power_cycle, wipe};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::{SECOND, logs};
use devts_nodes::backup::Backups;
use futures_util::future::{select, try_join};
use std::pin::pin;

const OUTVOTED: &str = "A majority serves another state";

fn on_disk() -> Setup {
    Setup::new(Kind::Disk, Bug::None)
}

/// Writes an entry every ten seconds.
async fn write_for(world: &World, instance: &Instance, seconds: u32) -> Result {
    for _ in 0..seconds / 10 {
        instance.add("tea").await?;
        world.sleep(10 * SECOND).await;
    }
    Ok(())
}

async fn assert_outvoted_within(world: &World, instance: &Instance, seconds: u32) {
    let stopped = async { assert!(instance.stopped().await.unwrap_err().to_string().contains(OUTVOTED)) };
    let late = async {
        world.sleep(seconds * SECOND).await;
        panic!("the replica is still running");
    };
    select(pin!(stopped), pin!(late)).await;
}

/// Checks that the replica of a host starts only without the directory `name`, and then has the majority's
/// state.
async fn assert_needs_repair(
    world: &World,
    host: &Machine,
    kind: Kind,
    name: &str,
    peer: &Instance,
) -> Result {
    let setup = Setup::new(kind, Bug::None);
    let host = power_cycle(world, host);
    let refusal = setup.start(&host).await.err().unwrap().to_string();
    assert!(refusal.contains("does not start") && refusal.contains(OUTVOTED), "{refusal}");
    let host = power_cycle(world, &host);
    wipe(&host, name);
    assert_eq!(setup.start(&host).await?.read().await?, peer.read().await?);
    assert!(directory(&host, "store").read("diverged").is_err());
    Ok(())
}

#[test]
fn disk_machine_that_was_edited_stops_and_serves_again_only_without_its_files() {
    for (edited, has_writes) in [(0, true), (1, false)] {
        with_hosts(1, async |world, hosts| {
            let instances = on_disk().start_all(&hosts[..3]).await?;
            let peer = &instances[(edited + 1) % 3];
            write_for(world, peer, 10).await?;
            instances[edited].edit_by_hand();
            write_for(world, peer, if has_writes { 70 } else { 0 }).await?;
            assert_outvoted_within(world, &instances[edited], if has_writes { 1 } else { 65 }).await;
            assert_needs_repair(world, &hosts[edited], Kind::Disk, "engine", peer).await?;
            if !has_writes {
                world.sleep(70 * SECOND).await;
                assert_eq!(peer.gauge("devts_store_states_differ").await, 0);
            }
            Ok(())
        });
    }
}

#[test]
fn machine_that_differs_serves_again_only_with_an_empty_directory() {
    with_hosts(2, async |world, hosts| {
        let correct = Setup::new(Kind::Memory, Bug::None);
        let buggy = Setup::new(Kind::Memory, Bug::Differs);
        let (right, wrong) = try_join(correct.start_all(&hosts[..2]), buggy.start(&hosts[2])).await?;
        right[0].add(UNLUCKY).await?;
        assert_outvoted_within(world, &wrong, 70).await;
        assert_needs_repair(world, &hosts[2], Kind::Memory, "store", &right[0]).await
    });
}

#[test]
fn first_comparison_without_a_majority_raises_an_alarm() {
    with_hosts(3, async |world, hosts| {
        let instances = on_disk().start_all(&hosts[..3]).await?;
        write_for(world, &instances[0], 10).await?;
        instances[0].edit_by_hand();
        instances[1].edit_by_hand();
        write_for(world, &instances[0], 70).await?;
        assert_eq!(logs::count("No node is stopped"), 3);
        for instance in &instances {
            instance.process.can_serve()?;
            assert_eq!(instance.gauge("devts_store_states_differ").await, 1);
            assert!(instance.problem().await.unwrap().contains("its replicas differ"));
        }
        Ok(())
    });
}

#[test]
fn stopped_replica_that_is_right_restores_the_others() {
    with_hosts(7, async |world, hosts| {
        let correct = Setup::new(Kind::Memory, Bug::None);
        let buggy = Setup::new(Kind::Memory, Bug::Differs);
        let (_wrong, right) = try_join(buggy.start_all(&hosts[..2]), correct.start(&hosts[2])).await?;
        right.add(UNLUCKY).await?;
        assert_outvoted_within(world, &right, 70).await;

        let hosts: Vec<_> = hosts[..3].iter().map(|host| power_cycle(world, host)).collect();
        directory(&hosts[2], "store").remove("diverged")?;
        hosts[..2].iter().for_each(|host| wipe(host, "store"));
        let instances = correct.start_all(&hosts).await?;
        world.sleep(5 * SECOND).await;
        let backups = Backups::new(instances[2].node());
        backups.recover(&backups.plan_recovery().await?[0]).await?;
        for instance in &instances {
            assert_eq!(instance.read().await?, [UNLUCKY]);
        }
        Ok(())
    });
}

#[test]
fn replica_with_another_tag_is_not_compared() {
    with_hosts(4, async |world, hosts| {
        let upgraded = Setup { tag: Some(2), ..on_disk() };
        let (old, new) = try_join(on_disk().start_all(&hosts[..2]), upgraded.start(&hosts[2])).await?;
        write_for(world, &new, 10).await?;
        new.edit_by_hand();
        write_for(world, &new, 70).await?;
        assert!(old[0].gauge("devts_store_compared_index").await > 0);
        assert_eq!(new.gauge("devts_store_compared_index").await, 0);
        assert_eq!(old[0].problem().await, None);
        Ok(())
    });
}

#[test]
fn machine_without_records_says_once_that_it_is_not_compared() {
    with_hosts(5, async |world, hosts| {
        let instances = Setup { tag: None, ..on_disk() }.start_all(&hosts[..3]).await?;
        write_for(world, &instances[0], 130).await?;
        assert_eq!(logs::count("the replicas are not compared"), 3);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn comparisons_that_keep_failing_raise_an_alarm_and_stop_no_node() {
    let world = World::new(6); // `with_hosts` ends after ten minutes
    let hosts = ["n1", "n2", "n3"].map(|name| world.machine(name));
    let test = async {
        logs::capture();
        let instances = on_disk().start_all(&hosts).await?;
        instances[0].before("compare", || Err(Error::msg("too many readers")));
        instances[1].before("compare", || panic!("too many readers"));
        write_for(&world, &instances[0], 630).await?;
        assert_eq!(logs::count("no comparison of the replicas has completed for 10 min"), 3);
        assert!(instances[1].problem().await.unwrap().contains("too many readers"));
        assert_eq!(instances[2].gauge("devts_store_comparison_overdue").await, 1);

        instances[0].before("compare", || Ok(()));
        write_for(&world, &instances[0], 70).await?;
        assert_eq!(instances[0].problem().await, None);
        assert_eq!(instances[1].gauge("devts_store_comparison_overdue").await, 1);
        Result::Ok(())
    };
    world.block_on(test).unwrap().unwrap();
}
