//! Tests that a `Kv` keeps serving requests while it works through a large map, in virtual time.

use devts::Result;
use devts::sim::{Fault, MachineId, SimCluster, World};
use devts_fixtures::{Operate, SECOND, try_with_world, with_history};
use devts_nodes::{Kv, KvHandle, Limits, Quota};
use futures_util::FutureExt;
use std::time::Duration;

const TTL: Duration = Duration::from_secs(3600);
/// More keys than two steps visit.
const KEYS: usize = 9000;

/// Runs a test on two nodes, whose event history is smaller than `KEYS` writes.
fn run(test: impl AsyncFnOnce(&World, &SimCluster<Kv>, [KvHandle; 2]) -> Result) {
    try_with_world(1, async |world| {
        let cluster = SimCluster::new(world, 2, move |place| {
            devts::join(place.seeds(), Kv::default()).config(with_history(1 << 20))
        });
        cluster.start_together(0..2, 5 * SECOND).await;
        test(world, &cluster, [0, 1].map(|node| cluster.node(node).unwrap().into())).await
    });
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

/// Writes the first and the last key of the map atomically.
async fn put_pair(kv: &KvHandle, value: &'static str) -> Result {
    Ok(kv.put_all([("a", value), ("z", value)]).await?)
}

/// Returns whether the new pair has arrived, and checks that its halves agree.
async fn has_new_pair(kv: &KvHandle) -> Result<bool> {
    let [first, last] = kv.inspect(|map, _| ["a", "z"].map(|key| map.get(key).cloned())).await?;
    assert_eq!(first, last, "half of a batch is visible");
    Ok(first.is_some_and(|value| value == "new"))
}

async fn summary(kv: &KvHandle) -> Result<(usize, u64)> {
    Ok(kv.inspect(|map, _| (map.entries(), map.digest())).await?)
}

#[test]
#[ignore = "slow"]
fn merge_is_atomic_and_keeps_the_writes_between_its_steps() {
    run(async |world, cluster, [left, right]| {
        put_pair(&right, "old").await?;
        world.sleep(SECOND).await;
        cluster.apply(&Fault::isolate(MachineId(1), 2))?;
        world.sleep(20 * SECOND).await;
        put_pair(&right, "new").await?;
        fill(&left, "left/").await?;
        fill(&right, "right/").await?;
        world.sleep(100 * SECOND).await;
        let quota = Quota::new("left/", Limits { entries: KEYS, bytes: 1 << 30 });
        left.node().with(|kv, _| kv.set_quota(quota)).await?;
        let (_, mut changes) = left.watch("right/").await?;
        heal(cluster)?;
        let mut written = 0;
        while !has_new_pair(&left).await? {
            left.put(format!("during/{written}"), "").ttl(TTL).await?;
            written += 1;
            assert!(written < 60_000, "the snapshot has not arrived");
        }

        world.sleep(20 * SECOND).await;
        assert_eq!(summary(&left).await?, (2 * KEYS + 2 + written, summary(&right).await?.1));
        let last = format!("during/{}", written - 2);
        for (key, age) in [("right/089/00", 120), ("left/089/00", 120), (&last, 19)] {
            let (_, remaining) = left.get_with_ttl(key).await?.unwrap();
            assert!(remaining.unwrap() < TTL - age * SECOND, "{key}: {remaining:?}");
        }
        assert_eq!(std::iter::from_fn(|| changes.next().now_or_never()).count(), KEYS);
        assert_eq!(left.inspect(|map, _| map.quota_usage("left/")).await?.unwrap().used.entries, KEYS);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn restore_is_atomic_whether_few_or_many_keys_differ() {
    for do_many_differ in [false, true] {
        run(async |world, cluster, [stale, writer]| {
            put_pair(&writer, "old").await?;
            fill(&writer, "key/").await?;
            world.sleep(SECOND).await;
            cluster.apply(&Fault::isolate(MachineId(1), 2))?;
            world.sleep(20 * SECOND).await;
            put_pair(&writer, "new").await?;
            if do_many_differ {
                fill(&writer, "key/").await?;
            }
            for _ in 0..20 {
                writer.put("overflow", vec![0; 100_000]).await?;
            }
            let (_, mut changes) = stale.watch("a").await?;
            heal(cluster)?;
            let deadline = world.now() + 60 * SECOND;
            while changes.next().now_or_never().is_none() {
                has_new_pair(&stale).await?;
                world.sleep(SECOND / 2000).await;
                assert!(world.now() < deadline, "the snapshot has not arrived");
            }
            assert!(has_new_pair(&stale).await?, "the watcher is ahead of the map");
            assert_eq!(summary(&stale).await?, summary(&writer).await?);
            Ok(())
        });
    }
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
