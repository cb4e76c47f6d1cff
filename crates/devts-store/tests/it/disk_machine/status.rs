//! What the status and the metrics say about the replicas of a disk machine.

use super::backups::throttle;
use super::{Instance, leader};
use devts::sim::{Fault, Machine};
use devts_fixtures::SECOND;
use devts_fixtures::disks::{directory, hang_once};
use devts_fixtures::store::hosts::{kill_all, with_hosts};
use devts_store::__private::{Health, ReplicaOverview, Role, StoreOverview, status_within};

async fn overview(node: &Instance) -> StoreOverview {
    StoreOverview::of_all(&status_within(node.store.node(), SECOND).await).remove(0)
}

fn replica_on<'a>(overview: &'a StoreOverview, host: &Machine) -> &'a ReplicaOverview {
    let is_on_host =
        |replica: &&ReplicaOverview| replica.address.is_some_and(|address| address.ip() == host.ip());
    overview.replicas.iter().find(is_on_host).unwrap()
}

#[test]
fn store_is_healthy_then_degraded_then_unavailable_as_its_voters_fail() {
    with_hosts(1, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[0].fill(1).await?;
        world.sleep(130 * SECOND).await;
        let store = overview(&nodes[0]).await;
        assert_eq!((store.health, store.failures_tolerated, store.problems.len()), (Health::Healthy, 1, 0));
        assert_eq!(replica_on(&store, &hosts[leader(world, &nodes).await]).role, Role::Leader);
        for replica in &store.replicas {
            assert_eq!((replica.state, replica.behind), ("ready", Some(0)));
            assert!(replica.log_bytes > Some(0) && replica.compared_at.is_some(), "{replica:?}");
        }
        for (host, health) in [(&hosts[2], Health::Degraded), (&hosts[1], Health::Unavailable)] {
            world.apply(&Fault::kill(host.id()))?;
            world.sleep(10 * SECOND).await;
            let store = overview(&nodes[0]).await;
            assert_eq!((store.health, store.failures_tolerated), (health, 0));
            assert_eq!(replica_on(&store, host).state, "down");
        }
        Ok(())
    });
}

#[test]
fn former_voters_do_not_claim_that_a_store_without_a_leader_works() {
    with_hosts(3, async |world, hosts| {
        let old = Instance::start_all(&hosts[..3]).await?;
        old[0].fill(1).await?;
        let _new = Instance::start_all(&hosts[3..]).await?;
        for host in &hosts[..2] {
            world.sleep(15 * SECOND).await;
            world.apply(&Fault::kill(host.id()))?;
        }
        world.sleep(15 * SECOND).await;
        kill_all(world, &hosts[2..])?;
        // The first host knows of neither change of voters, and the second of only one.
        let returned = Instance::start_all(&[0, 1, 2].map(|host| hosts[host].start())).await?;
        world.sleep(30 * SECOND).await;
        let store = overview(&returned[0]).await;
        assert_eq!(store.health, Health::Unavailable);
        assert!(store.problems[0].contains("no quorum"), "{store:#?}");
        Ok(())
    });
}

#[test]
fn replica_whose_engine_lags_is_behind_although_its_log_is_not() {
    with_hosts(2, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        let first = leader(world, &nodes).await;
        let slow = (first + 1) % 3;
        nodes[slow].before("apply", hang_once(&hosts[slow], 60));
        for _ in 0..30 {
            nodes[first].store.apply("tea".into()).await?;
            world.sleep(SECOND).await;
        }
        let store = overview(&nodes[first]).await;
        let replica = replica_on(&store, &hosts[slow]);
        assert_eq!((store.health, replica.state), (Health::Degraded, "cannot serve"));
        assert!(replica.behind >= Some(29), "{replica:?}");
        assert!(store.problems.iter().any(|problem| problem.contains("state machine hangs")), "{store:?}");
        Ok(())
    });
}

#[test]
fn follower_that_falls_ever_further_behind_on_a_slow_link_is_not_ready() {
    with_hosts(6, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        let first = leader(world, &nodes).await;
        let slow = (first + 1) % 3;
        throttle(world, &hosts[first], &hosts[slow], 10_000)?;
        for _ in 0..200 {
            nodes[first].store.apply(vec![0; 4000].into()).await?;
            world.sleep(SECOND / 5).await;
        }
        assert_eq!(overview(&nodes[(first + 2) % 3]).await.health, Health::Degraded);
        assert!(nodes[slow].process.ready().is_err());
        world.apply(&Fault::Heal)?;
        world.sleep(20 * SECOND).await;
        assert_eq!(overview(&nodes[first]).await.health, Health::Healthy);
        Ok(())
    });
}

#[test]
fn new_replica_shows_the_progress_of_its_transfer() {
    with_hosts(3, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[0].fill(10).await?;
        world.sleep(2 * SECOND).await;
        hosts[..3].iter().try_for_each(|host| throttle(world, host, &hosts[3], 40_000))?;
        let new = Instance::start(&hosts[3]).await?;
        world.sleep(15 * SECOND).await;
        let store = overview(&new).await;
        let replica = replica_on(&store, &hosts[3]);
        assert_eq!((replica.applied, replica.transfer_size), (None, Some(1_000_000)));
        assert!((100_000..900_000).contains(&replica.transfer_bytes.unwrap()), "{replica:?}");
        Ok(())
    });
}

#[test]
fn replica_that_has_stopped_with_another_state_is_named() {
    with_hosts(4, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[2].store.apply("tea".into()).await?;
        nodes[2].entries.with(|entries| entries[0] = "edited".into());
        nodes[2].assert_fails_with("A majority serves another state").await;
        world.sleep(10 * SECOND).await;
        let store = overview(&nodes[0]).await;
        assert!(store.problems[0].contains("has stopped because its state differs"), "{store:?}");
        Ok(())
    });
}

#[test]
fn latencies_of_a_slow_disk_show_in_the_slow_buckets() {
    with_hosts(5, async |world, hosts| {
        let node = Instance::start_expecting(&hosts[0], 1).await?;
        hosts[0].disk().set_speed(Some(1_000_000));
        let engine = directory(&hosts[0], "engine");
        node.before("apply", move || Ok(engine.open("copy")?.write_at(0, &vec![0; 100_000])?));
        node.fill(3).await?;
        world.sleep(2 * SECOND).await;
        let gauges = node.store.node().stats().await?.labeled_gauges;
        for step in ["commit", "fsync", "apply"] {
            let name = format!("devts_store_{step}_seconds_bucket");
            let buckets = &gauges.iter().find(|gauge| gauge.name == name).unwrap().series;
            assert!(buckets["+Inf"] - buckets["0.016"] >= 3, "{name}: {buckets:?}");
            assert_eq!(buckets["+Inf"], buckets["4"]);
        }
        Ok(())
    });
}
