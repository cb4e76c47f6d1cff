//! Transfers over a link that is away for 8 s in every 30 s.

use super::backups::{assert_all_have, filled, throttle};
use super::{Instance, leader};
use bytes::Bytes;
use devts::Result;
use devts::sim::{Fault, Machine, World};
use devts_fixtures::disks::power_cycle;
use devts_fixtures::nodes::Operator;
use devts_fixtures::store::hosts::{start, start_all, with_hosts};
use devts_fixtures::store::machines::Book;
use devts_fixtures::{SECOND, logs};
use devts_nodes::backup::Backups;
use futures_util::future::{Either, select};
use std::pin::pin;

/// Runs `work` while the links between the fourth host and the first three are slow and keep failing.
async fn over_a_bad_link<T>(
    world: &World,
    hosts: &[Machine],
    rate: u64,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let cuts = async {
        loop {
            hosts[..3].iter().try_for_each(|host| throttle(world, host, &hosts[3], rate))?;
            world.sleep(22 * SECOND).await;
            world.apply(&Fault::isolate(hosts[3].id(), 5))?;
            world.sleep(8 * SECOND).await;
            world.apply(&Fault::Heal)?;
        }
    };
    let started = world.now();
    let (Either::Left((result, _)) | Either::Right((result, _))) = select(pin!(work), pin!(cuts)).await;
    assert!(result.is_err() || world.now() - started > 60 * SECOND, "the link was not cut twice");
    result
}

#[test]
fn snapshot_of_a_disk_machine_continues_where_it_was_cut_off() {
    with_hosts(1, async |world, hosts| {
        let (nodes, entries) = filled(hosts, 20, 100_000).await?;
        leader(world, &nodes).await;
        logs::capture();
        let join = async {
            let new = Instance::start(&hosts[3]).await?;
            new.store.applied_after(0).await?;
            Ok(new)
        };
        let new = over_a_bad_link(world, hosts, 30_000, join).await?;
        assert!(new.entries.get() == entries);
        assert_eq!(logs::count("sending the state"), 1);
        Ok(())
    });
}

#[test]
fn sender_does_not_wait_for_the_link_of_a_receiver_that_has_restarted() {
    with_hosts(4, async |world, hosts| {
        let _nodes = filled(hosts, 10, 100_000).await?;
        hosts[..3].iter().try_for_each(|host| throttle(world, host, &hosts[3], 30_000))?;
        let _killed = Instance::start(&hosts[3]).await?;
        world.sleep(10 * SECOND).await;
        let host = power_cycle(world, &hosts[3]);
        world.apply(&Fault::Heal)?;
        let started = world.now();
        Instance::start(&host).await?.store.applied_after(0).await?;
        assert!(world.now() - started < 15 * SECOND);
        Ok(())
    });
}

#[test]
fn snapshot_of_a_machine_in_memory_continues_where_it_was_cut_off() {
    with_hosts(2, async |world, hosts| {
        let stores = start_all::<Book>(&hosts[..3]).await?;
        let blobs = Vec::from_iter((0..20).map(|number| Bytes::from(vec![number; 100_000])));
        for blob in &blobs {
            stores[0].apply(blob.clone()).await?;
        }
        logs::capture();
        let join = async {
            let new = start::<Book>(&hosts[3]).await?;
            loop {
                if let Ok(found) = new.read_local(|book| book.0.clone()).await {
                    return Ok(found);
                }
            }
        };
        assert!(over_a_bad_link(world, hosts, 30_000, join).await? == blobs);
        assert_eq!(logs::count("sending the state"), 1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn backup_and_its_restore_continue_where_they_were_cut_off() {
    with_hosts(3, async |world, hosts| {
        let (nodes, entries) = filled(hosts, 12, 1_000_000).await?;
        let operator = devts::join("n1:4000", Operator).guest().bind(4000).runtime(hosts[3].clone()).await?;
        let client = Backups::new(&operator);
        let backup = over_a_bad_link(world, hosts, 200_000, async { Ok(client.take().await?) }).await?;
        nodes[0].store.apply("later".into()).await?;
        over_a_bad_link(world, hosts, 200_000, async { Ok(client.replace(&backup).await?) }).await?;
        assert_all_have(&nodes, &entries).await
    });
}
