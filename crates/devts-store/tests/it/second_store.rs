//! Tests that a store which has yielded to another one never serves its own data again by itself, and that
//! a store reports another one to which it does not yield.

use crate::placement::{NEVER, own_status, start_with};
use devts::Result;
use devts::rt::Runtime;
use devts::sim::{self, Fault, Shared, World};
use devts_fixtures::disks::permit_another_cluster;
use devts_fixtures::store::hosts::{start_all, with_hosts};
use devts_fixtures::store::machines::{Order, Stock};
use devts_fixtures::{SECOND, gauge, logs};
use devts_nodes::backup::Backups;
use devts_store::{Store, StoreError, StoreHandle};

async fn start(host: &sim::Machine, seeds: &[&str]) -> Result<StoreHandle> {
    let store = Store::on(Runtime::disk(host, "store".as_ref())?);
    Ok(devts::join(seeds.to_vec(), store).expect(1).bind(4000).runtime(host.clone()).await?.into())
}

#[test]
fn superseded_store_refuses_calls_after_the_other_one_has_died() {
    with_hosts(1, async |world, hosts| {
        let real = start(&hosts[0], &[]).await?;
        for _ in 0..4 {
            real.put("key", "real").await?;
        }
        real.node().stop().await?;
        let mut second = start(&hosts[1], &[]).await?;
        second.put("key", "second").await?;
        start(&hosts[0], &["n2:4000"]).await?;
        world.sleep(5 * SECOND).await;
        world.apply(&Fault::kill(hosts[0].id()))?;
        // Each restart adds an entry to the Raft log, which soon is the longer one.
        for _ in 0..6 {
            assert_eq!(second.get("key").await, Err(StoreError::NoMajority));
            second.node().stop().await?;
            second = start(&hosts[1], &[]).await?;
        }

        let backups = Backups::new(second.node());
        backups.replace(&backups.take_stale().await?).await?;
        assert_eq!(second.get("key").await?.unwrap().value, "second");
        Ok(())
    });
}

#[test]
fn stale_backup_of_a_superseded_instance_has_the_superseded_store() {
    with_hosts(1, async |world, hosts| {
        let real = start(&hosts[0], &[]).await?;
        for _ in 0..4 {
            real.put("key", "real").await?;
        }
        real.node().stop().await?;
        let second = start(&hosts[1], &[]).await?;
        second.put("key", "second").await?;
        start(&hosts[0], &["n2:4000"]).await?;
        world.sleep(5 * SECOND).await;
        assert_eq!(second.get("key").await, Err(StoreError::NoMajority));

        let lines = Shared::<String>::default();
        let printed = lines.clone();
        let backups = Backups::new(second.node()).on_progress(move |line| printed.with(|all| *all += line));
        let backup = backups.take_stale().await?;
        assert!(lines.get().contains("more than one store"));
        let elsewhere = start(&hosts[2], &[]).await?;
        Backups::new(elsewhere.node()).replace(&backup).await?;
        assert_eq!(elsewhere.get("key").await?.unwrap().value, "second");
        Ok(())
    });
}

#[test]
fn superseded_store_refuses_calls_after_the_other_one_has_lost_its_quorum() {
    with_hosts(2, async |world, hosts| {
        let real = start_all::<Stock>(&hosts[..3]).await?;
        for _ in 0..4 {
            real[0].put("key", "real").await?;
        }
        let host = world.machine("unlisted");
        let start = async |seeds: &[&str]| -> Result<StoreHandle<Stock>> {
            let store = Store::on(Runtime::disk(&host, "store".as_ref())?).machine::<Stock>();
            Ok(devts::join(seeds.to_vec(), store).expect(1).bind(4000).runtime(host.clone()).await?.into())
        };
        let mut second = start(&[]).await?;
        second.put("key", "second").await?;
        for round in 0..10 {
            second.node().stop().await?;
            second = start(&["n1:4000"]).await?;
            world.sleep(2 * SECOND).await;
            if round == 0 {
                hosts[1..3].iter().try_for_each(|host| world.apply(&Fault::kill(host.id())))?;
                world.sleep(10 * SECOND).await;
            }
        }
        assert_eq!(second.get("key").await, Err(StoreError::NoMajority));
        Ok(())
    });
}

#[test]
fn superseded_store_does_not_overtake_an_idle_one_by_restarting() {
    with_hosts(3, async |world, hosts| {
        let real = start(&hosts[0], &[]).await?;
        for _ in 0..6 {
            real.put("key", "real").await?;
        }
        let mut second = start(&hosts[1], &[]).await?;
        second.put("key", "second").await?;
        for _ in 0..10 {
            second.node().stop().await?;
            second = start(&hosts[1], &["n1:4000"]).await?;
            world.sleep(5 * SECOND).await;
        }
        assert_eq!(second.get("key").await, Err(StoreError::NoMajority));
        assert_eq!(real.get("key").await?.unwrap().value, "real");
        Ok(())
    });
}

/// Returns a sole voter that has lost its volume and founded an empty store, and the non-voter that still
/// has the first store.
async fn found_beside_predecessor(
    world: &World,
    hosts: &[sim::Machine],
) -> Result<(StoreHandle<Stock>, StoreHandle<Stock>)> {
    start_with::<Stock>(&hosts[0], "", 1, "store").await?;
    let replica = start_with::<Stock>(&hosts[1], NEVER, 1, "store").await?;
    replica.apply(Order::Tea(5)).await?;
    world.apply(&Fault::power_off(hosts[0].id()))?;
    world.apply(&Fault::partition(hosts[0].id(), hosts[1].id()))?;
    world.sleep(60 * SECOND).await;
    permit_another_cluster(&hosts[1]);
    let voter = start_with::<Stock>(&hosts[0].start(), "", 1, "empty").await?;
    world.sleep(5 * SECOND).await;
    world.apply(&Fault::Heal)?;
    world.sleep(100 * SECOND).await;
    Ok((voter, replica))
}

#[test]
fn backup_of_an_empty_store_fails_while_its_predecessor_has_data() {
    with_hosts(4, async |world, hosts| {
        let (voter, replica) = found_beside_predecessor(world, hosts).await?;
        let lines = Shared::<String>::default();
        let printed = lines.clone();
        let refusal = Backups::new(voter.node()).take().await.unwrap_err().to_string();
        let other = format!("The instance at {} has another one", replica.node().address());
        assert!(refusal.contains(&other), "{refusal}");

        let backups = Backups::new(replica.node()).on_progress(move |line| printed.with(|all| *all += line));
        backups.take_stale().await?;
        assert!(!lines.get().contains("another one"), "the other store has no data");
        Ok(())
    });
}

#[test]
fn store_that_was_founded_after_the_loss_of_a_volume_reports_the_replica_of_its_predecessor() {
    with_hosts(4, async |world, hosts| {
        let (voter, replica) = found_beside_predecessor(world, hosts).await?;
        assert_eq!(voter.apply(Order::Tea(1)).await?, 1, "a stray instance must not stop the store");

        let problem = own_status(&voter).await.availability.unwrap().problem.unwrap_or_default();
        let address = replica.node().address().to_string();
        assert!(problem.contains("another store") && problem.contains(&address), "{problem}");
        assert_eq!(logs::count(&problem), 1);
        assert_eq!(gauge(voter.node(), "devts_store_degraded").await, Some(1));

        // This is the remedy that the problem names.
        let backups = Backups::new(replica.node());
        backups.replace(&backups.take_stale().await?).await?;
        assert_eq!(voter.apply(Order::Tea(1)).await?, 6);
        world.sleep(5 * SECOND).await;
        assert_eq!(own_status(&voter).await.availability.unwrap().problem, None);
        Ok(())
    });
}
