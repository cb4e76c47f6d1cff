//! Tests an instance that serves from its own data while the other instances are down.

use crate::instances::{Instances, Web};
use devts::sim::{Fault, MachineId, Shared, SimCluster, World};
use devts::{Builder, FeedItem, Process, Result};
use devts_fixtures::nodes::Counter;
use devts_fixtures::{Operate, SECOND};
use devts_nodes::queue::Queues;
use devts_nodes::store::{Store, StoreError};
use devts_nodes::{Hub, Kv, Services};

/// Starts the nodes of `Services`, and a persistent node of the user's own.
async fn start(process: Process, may_start_alone: bool) -> Result<Builder<Web>> {
    let kv = process.join(Kv::default()).data(process.path("kv")?).start_alone(may_start_alone).await?;
    let hub = process.join(Hub::default()).await?;
    let store = process.join(Store::on(process.disk("queues")?).machine::<Queues>()).await?;
    assert_eq!(store.may_bootstrap(), !may_start_alone);
    process.join(Counter(0)).data(process.path("counter")?).await?;
    Ok(process.join(Web(Services::from_parts(kv.into(), hub.into(), store.into()))))
}

/// Runs `test` with three instances that have stored data. Instances that it starts may start alone.
fn with_data(test: impl AsyncFnOnce(&Instances) -> Result) {
    let world = World::new(1);
    let may_start_alone = Shared::<bool>::default();
    let setting = may_start_alone.clone();
    let cluster = SimCluster::of_processes(&world, 3, move |process, _| start(process, setting.get()));
    Instances { world, cluster }.check(async |instances| {
        (0..3).try_for_each(|instance| instances.cluster.start(instance))?;
        instances.until_all_are_ready(10 * SECOND).await;
        let services = instances.services(0).await?;
        services.kv().put("before", "yes").everywhere().await?;
        services.store().put("before", "yes").await?;
        instances.world.sleep(SECOND).await;
        may_start_alone.set(true);
        test(instances).await
    });
}

async fn serve_alone(instances: &Instances, instance: usize) -> Result {
    instances.cluster.start_and_wait(instance, 8 * SECOND).await;
    let services = instances.services(instance).await?;
    assert!(services.kv().get("before").await?.is_some());
    services.kv().put("alone", "yes").everywhere().await?;
    assert!(services.rate_limiter("login", 1, SECOND).check("ada").await?.is_allowed());
    let mut lines = services.subscribe::<u8>("room");
    services.publish("room", 7_u8).await?;
    assert!(matches!(lines.next().await, Some(FeedItem::Item(7))));
    assert_eq!(services.store().put("alone", "yes").await.err(), Some(StoreError::NoMajority));
    Ok(())
}

async fn assert_reunited(instances: &Instances, keys: &[&str]) -> Result {
    instances.until_all_are_ready(30 * SECOND).await;
    instances.world.sleep(SECOND).await;
    for instance in 0..3 {
        let services = instances.services(instance).await?;
        for key in keys {
            assert!(services.kv().get(key).await?.is_some(), "instance {instance} is missing `{key}`");
        }
        assert!(services.store().get("before").await?.is_some());
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn instance_serves_alone_and_the_others_join_it_when_they_return() {
    with_data(async |instances| {
        instances.kill([2])?;
        instances.services(0).await?.kv().put("missed", "yes").everywhere().await?;
        instances.world.sleep(SECOND).await;
        instances.kill([0, 1])?;
        serve_alone(instances, 2).await?;
        (0..2).try_for_each(|instance| instances.cluster.start(instance))?;
        assert_reunited(instances, &["before", "missed", "alone"]).await
    });
}

#[test]
#[ignore = "slow"]
fn instance_that_started_alone_merges_with_instances_that_were_only_unreachable() {
    with_data(async |instances| {
        instances.kill([2])?;
        instances.cluster.apply(&Fault::isolate(MachineId(2), 3))?;
        serve_alone(instances, 2).await?;
        instances.services(0).await?.kv().put("missed", "yes").everywhere().await?;
        instances.cluster.apply(&Fault::Heal)?;
        assert_reunited(instances, &["before", "missed", "alone"]).await
    });
}

#[test]
#[ignore = "slow"]
fn instances_that_may_start_alone_still_start_together() {
    with_data(async |instances| {
        instances.kill(0..3)?;
        (0..3).try_for_each(|instance| instances.cluster.start(instance))?;
        assert_reunited(instances, &["before"]).await
    });
}
