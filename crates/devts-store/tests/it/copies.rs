//! Tests that a clone of a machine, or a copy of a whole store, does not cost the original its data.

use devts::Result;
use devts::sim::{Fault, Machine, World};
use devts_fixtures::disks::{directory, wipe};
use devts_fixtures::store::hosts::{start, start_all, start_among, stop_all, with_hosts};
use devts_fixtures::store::machines::Counter;
use devts_fixtures::{SECOND, logs};
use devts_nodes::backup::Backups;
use devts_store::__private::{StoreOverview, status_within};
use devts_store::{Store, StoreError, StoreHandle};
use futures_util::FutureExt;
use futures_util::future::try_join_all;

fn clone_disk(from: &Machine, to: &Machine) -> Result {
    let [from, to] = [from, to].map(|host| directory(host, "store"));
    for name in from.list()? {
        to.open(&name)?.write_at(0, &from.read(&name)?)?;
    }
    Ok(())
}

#[test]
fn clone_of_a_running_node_does_not_start_and_disturbs_nothing() {
    for original in 0..3 {
        with_hosts(1, async |world, hosts| {
            let stores = start_all::<Counter>(&hosts[..3]).await?;
            stores[original].apply(1).await?;
            clone_disk(&hosts[original], &hosts[3])?;
            for _ in 0..5 {
                let error = start::<Counter>(&hosts[3]).await.unwrap_err().to_string();
                assert!(error.contains("is running with the same disk"), "{error}");
                world.sleep(SECOND).await;
                stores[original].apply(1).await?;
            }
            stores[original].node().stop().await?;
            start::<Counter>(&hosts[3]).await.unwrap_err();
            start::<Counter>(&hosts[original]).await?;
            wipe(&hosts[3], "store");
            assert_eq!(start::<Counter>(&hosts[3]).await?.read(|counter| counter.0).await?, 6);
            Ok(())
        });
    }
}

async fn start_alone(host: &Machine, seeds: &[&str]) -> Result<StoreHandle<Counter>> {
    start_among(host, seeds.to_vec(), 1).await
}

/// The original is paused while the clone asks for its disk.
#[test]
fn clone_that_gets_past_its_start_stops_alone_if_it_has_taken_no_part() {
    with_hosts(2, async |world, hosts| {
        let original = start_alone(&hosts[0], &[]).await?;
        original.apply(1).await?;
        clone_disk(&hosts[0], &hosts[1])?;
        let helper = devts::join("n1:4000", Store::on(directory(&hosts[2], "other")));
        let _helper = helper.expect(1).bind(4000).runtime(hosts[2].clone()).await?;
        world.apply(&Fault::pause(hosts[0].id(), SECOND))?;
        let clone = start_alone(&hosts[1], &["n3:4000"]).await?;
        let error = clone.node().stopped().await.unwrap_err().to_string();
        assert!(error.contains("is running with the same disk"), "{error}");
        Ok(original.apply(1).await?)
    });
}

/// Either may have voted or acknowledged what the other has not.
#[test]
fn two_nodes_that_have_both_served_with_one_disk_both_stop() {
    with_hosts(3, async |world, hosts| {
        let original = start_alone(&hosts[0], &["n1:4000", "n2:4000"]).await?;
        original.apply(1).await?;
        clone_disk(&hosts[0], &hosts[1])?;
        world.apply(&Fault::partition(hosts[0].id(), hosts[1].id()))?;
        let clone = start_alone(&hosts[1], &["n1:4000", "n2:4000"]).await?;
        clone.apply(1).await?;
        assert!(original.node().stopped().now_or_never().is_none());
        world.apply(&Fault::Heal)?;
        for store in [original, clone] {
            let error = store.node().stopped().await.unwrap_err().to_string();
            assert!(error.contains("a copy of this node's directory"), "{error}");
        }
        Ok(())
    });
}

/// Starts a store with the count 2, and lets a copy with the count 1 on the fourth host supersede it.
async fn superseded(
    world: &World,
    hosts: &[Machine],
) -> Result<(Vec<StoreHandle<Counter>>, StoreHandle<Counter>)> {
    let start_in_production = |host| start_among::<Counter>(host, "n1:4000,n2:4000,n3:4000", 3);
    let production = try_join_all(hosts[..3].iter().map(start_in_production)).await?;
    production[0].apply(1).await?;
    let backup = Backups::new(production[0].node()).take().await?;
    production[0].apply(1).await?;
    let staging = start_alone(&hosts[3], &[]).await?;
    Backups::new(staging.node()).restore(&backup).await?;
    staging.node().stop().await?;
    let staging = start_alone(&hosts[3], &["n1:4000"]).await?;
    world.sleep(10 * SECOND).await;
    Ok((production, staging))
}

#[test]
fn superseded_store_fails_local_reads_until_its_instances_are_reset() {
    with_hosts(4, async |world, hosts| {
        let (production, _staging) = superseded(world, hosts).await?;
        assert_eq!(production[1].read_local(|counter| counter.0).await, Err(StoreError::NoMajority));
        assert!(production[1].observe(|counter| counter.0).await.is_err());
        stop_all(&production).await?;
        hosts[..3].iter().for_each(|host| wipe(host, "store"));
        let reset = start::<Counter>(&hosts[0]).await?;
        assert_eq!(reset.read(|counter| counter.0).await?, 1);
        Ok(())
    });
}

#[test]
fn superseded_store_is_reinstated_once_the_other_is_gone_and_stays_in_service() {
    with_hosts(5, async |world, hosts| {
        let (mut production, staging) = superseded(world, hosts).await?;
        let statuses = status_within(production[0].node(), SECOND).await;
        let problems = StoreOverview::of_all(&statuses).remove(0).problems.concat();
        assert!(
            problems.contains("belongs to another store") && problems.contains("superseded"),
            "{problems}"
        );
        let client = Backups::new(production[0].node());
        let error = client.reinstate().await.unwrap_err().to_string();
        assert!(error.contains("belongs to another store"), "{error}");
        staging.node().stop().await?;
        production[2].node().stop().await?;
        assert_eq!(client.reinstate().await?, ["raft-store/counter"]);
        assert_eq!(production[1].read(|counter| counter.0).await?, 2);

        // The third node still remembers the other store.
        production[2] = start(&hosts[2]).await?;
        production[2].apply(1).await?;
        assert!(client.reinstate().await?.is_empty());
        stop_all(&production).await?;
        assert_eq!(start_all::<Counter>(&hosts[..3]).await?[2].read(|counter| counter.0).await?, 3);

        logs::capture();
        start_alone(&hosts[3], &["n1:4000"]).await?;
        world.sleep(10 * SECOND).await;
        assert!(logs::count("belongs to a second store") >= 3, "the other store no longer counts");
        Ok(())
    });
}
