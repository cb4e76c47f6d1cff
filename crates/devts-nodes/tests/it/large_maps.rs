//! Tests that a `Kv` keeps serving requests while it works through a large map, in virtual time.

use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Config, Result};
use devts_nodes::{Kv, KvHandle, Limits, Quota};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(3600);
/// More keys than two steps visit.
const KEYS: usize = 9000;

/// Runs a test on two nodes, whose event history is smaller than `KEYS` writes.
fn run(test: impl AsyncFnOnce(&World, &SimCluster<Kv>, [KvHandle; 2]) -> Result) {
    let world = World::new(1);
    let mut config = Config::lan();
    config.engine.history = 1 << 20;
    let cluster = SimCluster::new(&world, 2, move |place| {
        devts::join(place.seeds(), Kv::default()).config(config.clone())
    });
    let ran = world.block_on(async {
        (0..2).try_for_each(|node| cluster.start(node))?;
        world.sleep(5 * SECOND).await;
        test(&world, &cluster, [0, 1].map(|node| cluster.node(node).unwrap().into())).await
    });
    ran.unwrap().unwrap();
}

/// Writes `KEYS` keys, those that sort last first.
async fn fill(kv: &KvHandle, prefix: &str) -> Result {
    for batch in (0..KEYS / 100).rev() {
        let values = (0..100).map(|key| (format!("{prefix}{batch:03}/{key:02}"), vec![7; 150]));
        kv.put_all(values.collect::<Vec<_>>()).ttl(TTL).await?;
        kv.node().sleep(SECOND / 100).await;
    }
    Ok(())
}

/// Ends the partition, and delays every poll on the first node, so that the test runs between any two steps.
fn heal(cluster: &SimCluster<Kv>) -> Result {
    cluster.apply(&Fault::Heal)?;
    Ok(cluster.apply(&Fault::Starve { node: MachineId(0), delay: SECOND / 1000, time: 60 * SECOND })?)
}

#[test]
#[ignore = "slow"]
fn reads_and_writes_complete_in_the_middle_of_a_merge() {
    run(async |world, cluster, [left, right]| {
        cluster.apply(&Fault::isolate(MachineId(1), 2))?;
        world.sleep(20 * SECOND).await;
        fill(&left, "left/").await?;
        fill(&right, "right/").await?;
        world.sleep(100 * SECOND).await;
        let (_, mut changes) = left.watch("right/").await?;
        heal(cluster)?;
        changes.next().await;
        left.put("meanwhile", "written").await?;
        let entries = left.inspect(|map, _| map.entries()).await?;
        assert!((KEYS + 2..2 * KEYS).contains(&entries), "{entries}");

        world.sleep(20 * SECOND).await;
        let summary = async |kv: &KvHandle| kv.inspect(|map, _| (map.entries(), map.digest())).await;
        assert_eq!(summary(&left).await?, (2 * KEYS + 1, summary(&right).await?.1));
        let (_, remaining) = left.get_with_ttl("right/089/00").await?.unwrap();
        assert!(remaining.unwrap() < TTL - 120 * SECOND, "{remaining:?}");
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn reads_complete_in_the_middle_of_a_restore() {
    run(async |world, cluster, [stale, writer]| {
        cluster.apply(&Fault::isolate(MachineId(1), 2))?;
        world.sleep(20 * SECOND).await;
        fill(&writer, "").await?;
        let (_, mut changes) = stale.watch("").await?;
        heal(cluster)?;
        changes.next().await;
        let entries = stale.inspect(|map, _| map.entries()).await?;
        assert!((1..KEYS).contains(&entries), "{entries}");
        assert_eq!(stale.scan("").await?.len(), KEYS);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn a_quota_on_a_large_map_is_indexed_in_steps_and_evicts_the_oldest_key() {
    run(async |world, _, [kv, _]| {
        fill(&kv, "cache/").await?;
        let used = |kv: &mut Kv| kv.store().quota_usage("cache/").unwrap().used.entries;
        let after_one_turn = kv.node().with(move |kv, _| {
            kv.set_quota(Quota::new("cache/", Limits { entries: KEYS, bytes: 1 << 30 }));
            used(kv)
        });
        assert!(after_one_turn.await? < KEYS);
        // One of these keys has been indexed, and the other has not.
        kv.put("cache/000/00", "changed").await?;
        kv.delete("cache/089/00").await?;
        world.sleep(SECOND).await;
        assert_eq!(kv.node().with(move |kv, _| used(kv)).await?, KEYS - 1);

        kv.put("cache/new/1", "").await?;
        kv.put("cache/new/2", "").await?;
        assert_eq!(kv.get("cache/089/01").await?, None);
        assert_eq!(kv.scan("cache/").await?.len(), KEYS);
        Ok(())
    });
}
