//! Snapshots of a disk machine that are slow or interrupted.

use super::{Instance, leader};
use devts::sim::{self, Fault, World};
use devts::{Error, Result};
use devts_fixtures::disks::{directory, power_cycle};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::{MILLISECOND, SECOND, logs, slow_one_way, wait_while};
use std::time::Duration;

/// Starts three nodes with 2 MB, and a fourth that needs 50 s to receive them.
async fn join_slowly(world: &World, hosts: &[sim::Machine]) -> Result<(Vec<Instance>, Instance)> {
    let nodes = Instance::start_all(&hosts[..3]).await?;
    nodes[0].fill(20).await?;
    world.sleep(2 * SECOND).await;
    logs::capture();
    for host in &hosts[..3] {
        world.apply(&slow_one_way(host.id(), hosts[3].id(), MILLISECOND, Some(40_000)))?;
    }
    Ok((nodes, Instance::start(&hosts[3]).await?))
}

fn has_spooled_files(host: &sim::Machine) -> bool {
    directory(host, "store").list().unwrap().iter().any(|name| name.starts_with("snapshot-"))
}

#[test]
fn long_transfer_shows_its_progress_and_does_not_time_out() {
    with_hosts(1, async |world, hosts| {
        let (_nodes, new) = join_slowly(world, hosts).await?;
        world.sleep(40 * SECOND).await;
        new.assert_cannot_serve("receiving a snapshot");
        world.sleep(20 * SECOND).await;
        assert_eq!(new.read().await?.len(), 20);
        assert_eq!(logs::count("sending the state"), 1);
        assert!(logs::count("of about") >= 5);
        assert!(!has_spooled_files(&hosts[3]));
        world.sleep(10 * SECOND).await; // a replica that was behind must keep up for a while
        Ok(new.process.ready()?)
    });
}

#[test]
fn next_leader_repeats_a_transfer_whose_sender_has_died() {
    with_hosts(2, async |world, hosts| {
        let (nodes, new) = join_slowly(world, hosts).await?;
        world.sleep(20 * SECOND).await;
        assert!(has_spooled_files(&hosts[3]));
        power_cycle(world, &hosts[leader(world, &nodes).await]);
        world.apply(&Fault::Heal)?;
        world.sleep(40 * SECOND).await;
        assert_eq!(new.read().await?.len(), 20);
        Ok(())
    });
}

#[test]
fn disk_error_ends_a_transfer_at_once_and_the_next_one_completes() {
    with_hosts(5, async |world, hosts| {
        let (nodes, new) = join_slowly(world, hosts).await?;
        world.sleep(10 * SECOND).await;
        assert!(has_spooled_files(&hosts[3]));
        // The receiver has nothing to write to its journal until it learns of a new term.
        let sender = hosts[leader(world, &nodes).await].id();
        for voter in hosts[..3].iter().filter(|host| host.id() != sender) {
            world.apply(&Fault::partition(sender, voter.id()))?;
        }
        while logs::count("the store's disk failed") == 0 {
            hosts[3].disk().fail_next_sync(); // repeatedly, since the fsync of another file may come first
            world.sleep(Duration::from_micros(100)).await;
        }
        // The first transfer alone would need another 30 s.
        let sent = logs::count("sending the state");
        world.sleep(15 * SECOND).await;
        assert!(logs::count("sending the state") > sent);
        let sent = logs::count("sending the state");
        world.sleep(10 * SECOND).await;
        assert_eq!(logs::count("sending the state"), sent, "the node still declines snapshots");
        world.apply(&Fault::Heal)?;
        world.sleep(60 * SECOND).await;
        assert_eq!(new.read().await?.len(), 20);
        assert!(!has_spooled_files(&hosts[3]));
        Ok(())
    });
}

#[test]
fn transfer_to_a_full_disk_frees_its_files_and_is_repeated() {
    with_hosts(3, async |world, hosts| {
        hosts[3].disk().set_capacity(Some(500_000));
        let (_nodes, new) = join_slowly(world, hosts).await?;
        wait_while(world, SECOND, || logs::count("cannot write it to the store's directory") == 0).await;
        assert!(!has_spooled_files(&hosts[3]));
        hosts[3].disk().set_capacity(None);
        world.sleep(70 * SECOND).await;
        assert_eq!(new.read().await?.len(), 20);
        Ok(())
    });
}

#[test]
fn crash_between_install_and_the_journal_repeats_no_command() {
    with_hosts(4, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[0].fill(3).await?;
        let new = Instance::start(&hosts[3]).await?;
        new.before("installed", || Err(Error::msg("crash")));
        new.assert_fails_with("crash").await;
        nodes[0].fill(1).await?;
        let new = Instance::start(&power_cycle(world, &hosts[3])).await?;
        assert_eq!(new.store.apply("tea".into()).await?, 5);
        Ok(())
    });
}
