//! Tests of TTL expiry in simulated clusters with clock skew, partitions and restarts.

use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Config, Result};
use devts_fixtures::{MINUTE, Operate, SECOND, try_with_world};
use devts_nodes::{Change, Feed, FeedItem, Kv, KvHandle};
use futures_util::FutureExt;
use futures_util::future::join;

/// Runs a test on three nodes with data directories, whose wall clocks are offset by +10, 0 and -10 minutes.
fn run<F: Future<Output = Result>>(test: impl Fn(World, SimCluster<Kv>) -> F) {
    for seed in 0..5 {
        try_with_world(seed, async |world| {
            let cluster = SimCluster::new(world, 3, |place| {
                devts::join(place.seeds(), Kv::default()).expect(3).data("kv")
            });
            for (node, by_ms) in [(0, 600_000), (2, -600_000)] {
                cluster.apply(&Fault::WallJump { node: MachineId(node), by_ms })?;
            }
            cluster.start_together(0..3, 5 * SECOND).await;
            test(world.clone(), cluster).await
        });
    }
}

fn node(cluster: &SimCluster<Kv>, node: usize) -> KvHandle {
    cluster.handle(node).into()
}

/// Counts the running nodes that have a value for the key.
async fn count_replicas_with(cluster: &SimCluster<Kv>, key: &str) -> Result<usize> {
    let mut count_replicas_with = 0;
    for node in cluster.running() {
        count_replicas_with += usize::from(KvHandle::from(node).get(key).await?.is_some());
    }
    Ok(count_replicas_with)
}

fn changes(feed: &mut Feed<Change>) -> Vec<Option<String>> {
    let value = |fed| match fed {
        FeedItem::Item(Change { value, .. }) => value.map(|value| String::from_utf8(value.into()).unwrap()),
        FeedItem::Lagged(_) => panic!("the watcher lagged unexpectedly"),
    };
    std::iter::from_fn(|| feed.next().now_or_never().flatten()).map(value).collect()
}

#[test]
#[ignore = "slow"]
fn entry_expires_on_all_nodes_at_once_despite_clock_skew() {
    run(async |world, cluster| {
        for writer in 0..3 {
            let (_, mut watched) = node(&cluster, 1).watch("session").await?;
            node(&cluster, writer).put("session", "Ada").ttl(MINUTE).await?;
            world.sleep(59 * SECOND).await;
            assert_eq!(count_replicas_with(&cluster, "session").await?, 3, "written by node {writer}");
            world.sleep(SECOND + SECOND / 2).await;
            assert_eq!(count_replicas_with(&cluster, "session").await?, 0, "written by node {writer}");
            assert_eq!(changes(&mut watched), [Some("Ada".to_owned()), None]);
        }
        Ok(())
    });
}

#[test]
fn entries_expire_even_if_their_tombstones_exceed_one_message() {
    try_with_world(0, async |world| {
        let mut config = Config::lan();
        config.engine.max_message = 64 << 10;
        let cluster =
            SimCluster::new(world, 1, move |_| devts::join((), Kv::default()).config(config.clone()));
        cluster.start_and_wait(0, SECOND).await;
        for session in 0..1000 {
            node(&cluster, 0).put(format!("session/{session:040}"), "Ada").ttl(SECOND).await?;
        }
        world.sleep(10 * SECOND).await;
        assert_eq!(node(&cluster, 0).scan("").await?, []);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn put_and_touch_renew_the_ttl_and_a_plain_put_clears_it() {
    run(async |world, cluster| {
        let (_, mut watched) = node(&cluster, 1).watch("").await?;
        node(&cluster, 0).put("session", "Ada").ttl(MINUTE).await?;
        for by in [1, 2, 0, 2] {
            world.sleep(40 * SECOND).await;
            assert!(node(&cluster, by).touch("session", MINUTE).await?);
        }
        world.sleep(40 * SECOND).await;
        node(&cluster, 2).put("session", "Ada, with a hat").ttl(MINUTE).await?;
        world.sleep(59 * SECOND).await;
        assert_eq!(count_replicas_with(&cluster, "session").await?, 3);
        node(&cluster, 1).put("session", "for ever").await?;
        world.sleep(5 * MINUTE).await;
        assert_eq!(count_replicas_with(&cluster, "session").await?, 3);
        assert!(!node(&cluster, 1).touch("another", MINUTE).await?);
        let seen = ["Ada", "Ada, with a hat", "for ever"].map(|value| Some(value.to_owned()));
        assert_eq!(changes(&mut watched), seen, "a touch must not be reported as a change");
        Ok(())
    });
}

/// The touching node's clock is ahead, so its renewal would win if plain timestamps decided.
#[test]
#[ignore = "slow"]
fn touch_loses_to_a_concurrent_write() {
    run(async |world, cluster| {
        let first = node(&cluster, 0);
        let last = node(&cluster, 2);
        first.put("session", "a guest").ttl(MINUTE).everywhere().await?;
        let mut notices = first.notices().await?;
        let (touched, written) =
            join(first.touch("session", MINUTE), last.put("session", "Ada").ttl(10 * MINUTE)).await;
        assert!(touched?);
        written?;
        world.sleep(5 * MINUTE).await;
        for node in [first, last] {
            assert_eq!(node.get("session").await?.as_deref(), Some(&b"Ada"[..]));
        }
        assert!(notices.next().now_or_never().is_none(), "no write was lost");
        Ok(())
    });
}

#[test]
fn entry_expires_on_both_sides_of_a_partition_and_stays_expired() {
    run(async |world, cluster| {
        node(&cluster, 2).put("session", "Ada").ttl(MINUTE).everywhere().await?;
        node(&cluster, 2).put("kept", "Ada").ttl(MINUTE).everywhere().await?;
        cluster.apply(&Fault::isolate(MachineId(2), 3))?;
        world.sleep(40 * SECOND).await;
        node(&cluster, 0).touch("kept", 10 * MINUTE).await?;
        world.sleep(30 * SECOND).await;
        assert_eq!(count_replicas_with(&cluster, "session").await?, 0);
        assert_eq!(count_replicas_with(&cluster, "kept").await?, 2);
        let (_, mut watched) = node(&cluster, 0).watch("session").await?;
        cluster.apply(&Fault::Heal)?;
        world.sleep(MINUTE).await;
        assert_eq!(
            count_replicas_with(&cluster, "kept").await?,
            3,
            "the renewal must win over the expiry tombstone"
        );
        assert_eq!((count_replicas_with(&cluster, "session").await?, changes(&mut watched)), (0, vec![]));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn restarted_node_does_not_resurrect_expired_entries() {
    for hours in [1, 24] {
        run(async |world, cluster| {
            node(&cluster, 1).put("session", "Ada").ttl(MINUTE).everywhere().await?;
            cluster.apply(&Fault::kill(MachineId(2)))?;
            world.sleep(2 * MINUTE).await;
            for node in (0..3).map(MachineId) {
                cluster.apply(&Fault::WallJump { node, by_ms: hours * 3_600_000 })?;
            }
            let (_, mut watched) = node(&cluster, 0).watch("").await?;
            cluster.start_and_wait(2, 10 * SECOND).await;
            assert_eq!(cluster.running().len(), 3);
            assert_eq!((count_replicas_with(&cluster, "session").await?, changes(&mut watched)), (0, vec![]));
            Ok(())
        });
    }
}

/// The time during which all nodes were down counts towards the TTL.
#[test]
#[ignore = "slow"]
fn entries_expire_on_time_after_all_nodes_were_down() {
    for (downtime, remaining) in [(20 * SECOND, 3), (2 * MINUTE, 0)] {
        run(async |world, cluster| {
            node(&cluster, 1).put("session", "Ada").ttl(MINUTE).everywhere().await?;
            for node in 0..3 {
                cluster.apply(&Fault::kill(MachineId(node)))?;
            }
            world.sleep(downtime).await;
            cluster.start_together(0..3, 5 * SECOND).await;
            assert_eq!(count_replicas_with(&cluster, "session").await?, remaining);
            Ok(())
        });
    }
}

#[test]
fn single_node_counts_its_downtime_towards_the_ttl() {
    try_with_world(1, async |world| {
        let cluster = SimCluster::new(world, 1, |_| devts::join((), Kv::default()).data("kv"));
        cluster.start_and_wait(0, SECOND).await;
        for key in ["short", "touched"] {
            node(&cluster, 0).put(key, "").ttl(MINUTE).await?;
        }
        node(&cluster, 0).touch("touched", 2 * MINUTE).await?;
        node(&cluster, 0).node().stop().await?;
        cluster.apply(&Fault::kill(MachineId(0)))?;
        for (pause, remaining) in [(50, 2), (20, 1), (30, 1), (30, 0)] {
            world.sleep(pause * SECOND).await;
            cluster.start_and_wait(0, SECOND / 10).await;
            assert_eq!(node(&cluster, 0).scan("").await?.len(), remaining);
            cluster.apply(&Fault::kill(MachineId(0)))?;
        }
        Ok::<_, devts::Error>(())
    });
}

/// Every node that saw the original write is replaced before the TTL has passed.
#[test]
#[ignore = "slow"]
fn entries_survive_a_rolling_update_and_still_expire() {
    run(async |world, cluster| {
        node(&cluster, 0).put("session", "Ada").ttl(5 * MINUTE).everywhere().await?;
        for number in 0..3 {
            let old = cluster.handle(number);
            old.stop().await?;
            cluster.apply(&Fault::kill(MachineId(number)))?;
            cluster.start_and_wait(number, 30 * SECOND).await;
        }
        assert_eq!(count_replicas_with(&cluster, "session").await?, 3);
        world.sleep(9 * MINUTE).await;
        assert_eq!(count_replicas_with(&cluster, "session").await?, 0);
        Ok(())
    });
}
