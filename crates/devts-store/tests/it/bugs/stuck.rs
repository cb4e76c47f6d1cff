//! A replica whose disk or state machine hangs.

use super::{Bug, Instance, KINDS, Kind, Setup};
use devts::Result;
use devts::sim::{Fault, Machine, World};
use devts_fixtures::disks::{SYNC_BYTES, hang_once};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::{SECOND, logs};
use devts_store::StoreError;
use futures_util::future::{join, select};
use std::pin::pin;

const UNWELL: &str = "while its peers make progress";

fn hang_in_next_batch(instance: &Instance, host: &Machine, seconds: u64) {
    instance.before("apply", hang_once(host, seconds));
}

/// Starts three instances, and returns them with the index of the leader.
async fn start(world: &World, hosts: &[Machine], kind: Kind) -> Result<(Vec<Instance>, usize)> {
    logs::capture();
    let instances = Setup::new(kind, Bug::None).start_all(&hosts[..3]).await?;
    instances[0].add("first").await?;
    world.sleep(2 * SECOND).await;
    for (index, instance) in instances.iter().enumerate() {
        if instance.gauge("devts_store_leads").await == 1 {
            return Ok((instances, index));
        }
    }
    panic!("the store has no leader");
}

/// Checks that only `hung` stops serving within 15 s while a peer writes, and that it returns after `heal`.
async fn assert_leaves_and_returns(
    world: &World,
    instances: &[Instance],
    hung: usize,
    cause: &str,
    heal: impl FnOnce(),
) -> Result {
    let peer = &instances[(hung + 1) % 3];
    let write = async {
        loop {
            _ = peer.add("tea").await;
            world.sleep(SECOND / 2).await;
        }
    };
    let check = async {
        world.sleep(15 * SECOND).await;
        for _ in 0..10 {
            let reason = instances[hung].process.can_serve().unwrap_err().to_string();
            assert!(reason.contains(UNWELL) && reason.contains(cause), "{reason}");
            assert!(instances.iter().filter(|instance| instance.process.can_serve().is_ok()).count() == 2);
            world.sleep(SECOND).await;
        }
        heal();
        world.sleep(25 * SECOND).await;
    };
    select(pin!(write), pin!(check)).await;
    assert_eq!(logs::count("This instance cannot serve"), 1);
    instances[hung].add("last").await?;
    Ok(instances[hung].process.ready()?)
}

#[test]
fn instance_with_a_hung_disk_cannot_serve_until_it_has_caught_up() {
    for (kind, offset) in KINDS.into_iter().flat_map(|kind| [(kind, 0), (kind, 1)]) {
        with_hosts(1, async |world, hosts| {
            let (instances, leader) = start(world, hosts, kind).await?;
            let hung = (leader + offset) % 3;
            let disk = hosts[hung].disk();
            disk.set_speed(Some(SYNC_BYTES / 35));
            assert_leaves_and_returns(world, &instances, hung, "its disk", || disk.set_speed(None)).await?;
            assert_eq!(instances[hung].gauge("devts_store_leads").await, 0);
            Ok(())
        });
    }
}

#[test]
fn instance_with_a_hung_machine_cannot_serve_until_it_has_caught_up() {
    for offset in [0, 1] {
        with_hosts(2, async |world, hosts| {
            let (instances, leader) = start(world, hosts, Kind::Disk).await?;
            let hung = (leader + offset) % 3;
            hang_in_next_batch(&instances[hung], &hosts[hung], 35);
            assert_leaves_and_returns(world, &instances, hung, "its state machine", || {}).await
        });
    }
}

#[test]
fn read_behind_a_hung_machine_does_not_blame_writes() {
    with_hosts(3, async |world, hosts| {
        let (instances, _) = start(world, hosts, Kind::Disk).await?;
        hang_in_next_batch(&instances[0], &hosts[0], 20);
        instances[1].add("tea").await?;
        let error = instances[0].read().await.unwrap_err();
        assert_eq!(error, StoreError::Busy);
        assert!(error.to_string().contains("this replica is behind"), "{error}");
        Ok(())
    });
}

#[test]
fn command_that_is_slow_on_all_replicas_takes_none_out() {
    with_hosts(4, async |world, hosts| {
        let (instances, _) = start(world, hosts, Kind::Disk).await?;
        for ((instance, host), seconds) in instances.iter().zip(hosts).zip([20, 28, 36]) {
            hang_in_next_batch(instance, host, seconds);
        }
        let (_, served) = join(instances[0].add("slow"), all_serve_for(world, &instances, 45)).await;
        served
    });
}

#[test]
fn lost_quorum_takes_no_instance_out() {
    with_hosts(5, async |world, hosts| {
        let (instances, _) = start(world, hosts, Kind::Disk).await?;
        for host in &hosts[..3] {
            world.apply(&Fault::isolate(host.id(), hosts.len()))?;
        }
        let (_, served) = join(instances[0].add("tea"), all_serve_for(world, &instances, 30)).await;
        served
    });
}

async fn all_serve_for(world: &World, instances: &[Instance], seconds: u32) -> Result {
    for _ in 0..2 * seconds {
        instances.iter().try_for_each(|instance| instance.process.can_serve())?;
        world.sleep(SECOND / 2).await;
    }
    Ok(())
}
