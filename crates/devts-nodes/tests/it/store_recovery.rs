//! Tests of recovering a `Store` that has lost most of its voters.

use devts::sim::{Fault, Machine, Shared, World};
use devts::{FeedItem, Result};
use devts_fixtures::disks::permit_another_cluster;
use devts_fixtures::store::hosts::{kill_all, start, start_all, with_hosts};
use devts_fixtures::{SECOND, logs};
use devts_nodes::backup::{BackupError, Backups};
use devts_nodes::queue::{Queues, QueuesHandle};
use devts_nodes::store::StoreHandle;
use futures_util::future::join;
use std::time::Duration;

type Handle = StoreHandle<Queues>;

/// Recovers the store if it needs that.
async fn recover(operator: &Handle) -> std::result::Result<(), BackupError> {
    let backups = Backups::new(operator.node());
    for plan in backups.plan_recovery().await? {
        backups.recover(&plan).await?;
    }
    Ok(())
}

/// Writes a key, and replaces the second and third voter by blank nodes. Returns the survivor, the new nodes,
/// and the version of the key.
async fn lose_two_voters(world: &World, hosts: &[Machine]) -> Result<(Handle, Vec<Handle>, u64)> {
    let survivor = start_all::<Queues>(&hosts[..3]).await?.remove(0);
    let version = survivor.put("key", "value").await?;
    world.sleep(SECOND).await;
    kill_all(world, &hosts[1..3])?;
    world.sleep(3 * SECOND).await;
    Ok((survivor, start_all(&hosts[3..]).await?, version))
}

#[test]
fn leases_workers_and_watchers_of_the_survivor_continue() {
    with_hosts(1, async |world, hosts| {
        let survivor = start_all::<Queues>(&hosts[..3]).await?.remove(0);
        let fences = Shared::<Vec<u64>>::default();
        let held = fences.clone();
        survivor.lease("job").spawn(async move |lease| {
            held.with(|held| held.push(lease.fence()));
            std::future::pending().await
        });
        let mails = QueuesHandle::from(survivor.node().clone()).queue::<u8>("mail");
        let done = Shared::<Vec<u8>>::default();
        let record = done.clone();
        mails.workers(1, async move |job| record.with(|done| done.push(job)));
        mails.push(1).delay(20 * SECOND).await?;
        let (_, mut changes) = survivor.watch("key").await?;
        world.sleep(SECOND).await;

        kill_all(world, &hosts[1..3])?;
        world.sleep(3 * SECOND).await;
        let new = start_all::<Queues>(&hosts[3..]).await?;
        recover(&new[0]).await?;
        mails.push(2).await?;
        new[1].put("key", "after").await?;
        while !matches!(changes.next().await.unwrap(), FeedItem::Item(change) if change.value.is_some()) {}
        world.sleep(40 * SECOND).await;
        assert_eq!(done.get(), [2, 1]);
        assert!(matches!(fences.get()[..], [before, after] if before < after), "{:?}", fences.get());
        Ok(())
    });
}

/// A follower restarts without knowing that its last entry is committed.
#[test]
fn last_acknowledged_write_on_a_restarted_survivor_is_kept() {
    with_hosts(2, async |world, hosts| {
        let stores = start_all::<Queues>(&hosts[..3]).await?;
        stores[0].put("key", "first").await?;
        stores[0].put("key", "last").await?;
        world.sleep(SECOND).await;
        kill_all(world, &hosts[..3])?;
        let new = start_all::<Queues>(&[hosts[0].start(), hosts[3].clone(), hosts[4].clone()]).await?;
        recover(&new[1]).await?;
        assert_eq!(new[2].get("key").await?.unwrap().value, "last");
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn recovery_can_be_repeated_after_a_power_loss_at_any_step() {
    let mut interrupted = 0;
    // The steps on the disk follow each other closely, and the election takes much longer.
    for (seed, micros) in (0..20).map(|step| (step, 500 * 3_u64.pow(step) / 2_u64.pow(step))) {
        with_hosts(seed.into(), async |world, hosts| {
            let (_, new, version) = lose_two_voters(world, hosts).await?;
            let backups = Backups::new(new[0].node());
            let plan = backups.plan_recovery().await?.remove(0);
            let crash = async {
                world.sleep(Duration::from_micros(micros)).await;
                world.apply(&Fault::PowerOff { node: hosts[0].id() })?;
                world.sleep(SECOND).await;
                start::<Queues>(&hosts[0].start()).await
            };
            let (recovered, survivor) = join(backups.recover(&plan), crash).await;
            let survivor = survivor?;
            interrupted += usize::from(recovered.is_err());
            world.sleep(3 * SECOND).await;
            recover(&new[0]).await?;
            assert_eq!(survivor.get("key").await?.unwrap().value, "value", "after {micros} µs");
            assert!(new[1].put("key", "later").await? > version);
            Ok(())
        });
    }
    assert!((3..20).contains(&interrupted), "too little coverage: {interrupted} runs were interrupted");
}

#[test]
#[ignore = "slow"]
fn old_voters_that_return_after_a_recovery_refuse_all_calls() {
    with_hosts(3, async |world, hosts| {
        let (survivor, new, _) = lose_two_voters(world, hosts).await?;
        recover(&survivor).await?;
        survivor.put("key", "new").await?;
        let old = start_all::<Queues>(&[hosts[1].start(), hosts[2].start()]).await?;
        world.sleep(5 * SECOND).await;
        assert!(old[0].put("key", "old").await.is_err());
        assert_eq!(logs::count("belongs to a second store"), 2);
        assert_eq!(new[0].get("key").await?.unwrap().value, "new");
        assert!(Backups::new(survivor.node()).plan_recovery().await?.is_empty());
        Ok(())
    });
}

#[test]
fn plan_is_void_once_the_quorum_has_returned() {
    with_hosts(4, async |world, hosts| {
        let (survivor, _new, _) = lose_two_voters(world, hosts).await?;
        let backups = Backups::new(survivor.node());
        let plan = backups.plan_recovery().await?.remove(0);
        let returned = start::<Queues>(&hosts[1].start()).await?;
        returned.put("key", "later").await?;
        assert!(backups.recover(&plan).await.is_err());
        assert_eq!(survivor.get("key").await?.unwrap().value, "later");
        Ok(())
    });
}

#[test]
fn recovery_needs_the_expected_number_of_nodes() {
    with_hosts(5, async |world, hosts| {
        let (survivor, _new, _) = lose_two_voters(world, hosts).await?;
        kill_all(world, &hosts[4..])?;
        world.sleep(5 * SECOND).await;
        let error = recover(&survivor).await.unwrap_err().to_string();
        assert!(error.contains("only 2 of the 3 expected nodes"), "{error}");
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn restore_succeeds_while_an_empty_store_is_starting() {
    for step in 0..12 {
        with_hosts(step.into(), async |world, hosts| {
            let old = start_all::<Queues>(&hosts[..3]).await?;
            old[0].put("key", "value").await?;
            let backup = Backups::new(old[0].node()).take().await?;
            kill_all(world, &hosts[..3])?;
            hosts[2].disk().list().iter().try_for_each(|name| hosts[2].disk().remove(name))?;
            let new = start_all::<Queues>(&[hosts[2].start(), hosts[3].clone(), hosts[4].clone()]).await?;
            world.sleep(step * Duration::from_millis(10)).await;
            Backups::new(new[0].node()).restore(&backup).await?;
            assert_eq!(new[1].get("key").await?.unwrap().value, "value");
            Ok(())
        });
    }
}

/// The new instances were started before the survivor, and took that for a first start.
#[test]
fn recovery_replaces_an_empty_store_that_has_started_next_to_the_survivor() {
    with_hosts(6, async |world, hosts| {
        start_all::<Queues>(&hosts[..3]).await?[0].put("key", "value").await?;
        world.sleep(SECOND).await;
        kill_all(world, &hosts[..3])?;
        hosts[2].disk().list().iter().try_for_each(|name| hosts[2].disk().remove(name))?;
        permit_another_cluster(&hosts[3]);
        let new = start_all::<Queues>(&[hosts[2].start(), hosts[3].clone(), hosts[4].clone()]).await?;
        assert_eq!(new[0].get("key").await?, None);
        world.sleep(SECOND).await;
        kill_all(world, &hosts[4..])?;
        let survivor = start::<Queues>(&hosts[0].start()).await?;
        world.sleep(5 * SECOND).await;
        recover(&survivor).await?;
        assert_eq!(new[0].get("key").await?.unwrap().value, "value");
        Ok(())
    });
}
