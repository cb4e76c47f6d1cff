//! Tests that TTLs keep counting down across deployments, crashes, merges and upgrades, in virtual time.

use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Node, Result};
use devts_fixtures::{Operate, SECOND, try_with_world, with_history};
use devts_nodes::{Kv, KvHandle, KvMap, Snapshot, Write, Written};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(300);
const SEEDS: [&str; 3] = ["n1:4000", "n2:4000", "n3:4000"];

/// Runs a test on three nodes whose wall clocks are ten minutes apart.
fn run(has_disks: bool, test: impl AsyncFnOnce(&World, &SimCluster<Kv>) -> Result) {
    try_with_world(1, async |world| {
        let cluster = SimCluster::new(world, 3, move |_| {
            let joining = devts::join(SEEDS, Kv::default()).config(with_history(1 << 20)).expect(3);
            if has_disks { joining.data("kv") } else { joining }
        });
        for (node, by_ms) in [(0, 600_000), (2, -600_000)] {
            cluster.apply(&Fault::WallJump { node: MachineId(node), by_ms })?;
        }
        cluster.start_together(0..3, 5 * SECOND).await;
        test(world, &cluster).await
    });
}

fn kv(cluster: &SimCluster<Kv>, node: usize) -> KvHandle {
    cluster.handle(node).into()
}

/// Stops or kills a node.
async fn take_down(cluster: &SimCluster<Kv>, node: usize, is_graceful: bool) -> Result {
    if is_graceful {
        kv(cluster, node).node().stop().await?;
    }
    Ok(cluster.apply(&Fault::kill(MachineId(node)))?)
}

async fn replace(cluster: &SimCluster<Kv>, node: usize, is_graceful: bool) -> Result {
    take_down(cluster, node, is_graceful).await?;
    cluster.start_and_wait(node, 15 * SECOND).await;
    Ok(())
}

/// Checks that all `nodes` have `count` sessions until shortly before `deadline`, and none shortly after.
async fn assert_expiry(world: &World, nodes: &[KvHandle], count: usize, deadline: Duration) -> Result {
    for (at, expected) in [(deadline - SECOND, count), (deadline + 4 * SECOND, 0)] {
        world.sleep(at.checked_sub(world.now()).expect("the deadline is ahead")).await;
        for node in nodes {
            assert_eq!(node.scan("session").await?.len(), expected, "at {at:?}, deadline {deadline:?}");
        }
    }
    Ok(())
}

fn all(cluster: &SimCluster<Kv>) -> [KvHandle; 3] {
    [0, 1, 2].map(|node| kv(cluster, node))
}

/// Uses more entries than fit into one request for their remaining TTLs.
#[test]
#[ignore = "slow"]
fn entries_expire_on_time_although_every_node_is_replaced_repeatedly() {
    for (has_disks, is_graceful) in [(false, true), (true, true), (true, false)] {
        run(has_disks, async |world, cluster| {
            let deadline = world.now() + TTL;
            let sessions = (0..500).map(|number| (format!("session/{number}"), "Ada"));
            kv(cluster, 0).put_all(sessions).ttl(TTL).everywhere().await?;
            kv(cluster, 1).touch("session/7", TTL).everywhere().await?;
            for node in (0..3).cycle().take(12) {
                replace(cluster, node, is_graceful).await?;
            }
            assert_expiry(world, &all(cluster), 500, deadline).await
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_node_that_restarts_with_a_wrong_clock_expires_nothing_early() {
    for (is_graceful, by_ms) in [(true, 3_600_000), (false, 3_600_000), (true, -3_600_000)] {
        run(true, async |world, cluster| {
            let deadline = world.now() + TTL;
            kv(cluster, 0).put("session", "Ada").ttl(TTL).everywhere().await?;
            take_down(cluster, 0, is_graceful).await?;
            cluster.apply(&Fault::WallJump { node: MachineId(0), by_ms })?;
            cluster.start_and_wait(0, 15 * SECOND).await;
            replace(cluster, 1, true).await?;
            replace(cluster, 2, true).await?;
            assert_expiry(world, &all(cluster), 1, deadline).await
        });
    }
}

/// After all nodes were stopped, no member has a measured deadline, only estimates.
#[test]
fn one_wrong_clock_expires_nothing_early_after_a_full_restart() {
    run(true, async |world, cluster| {
        let deadline = world.now() + TTL;
        kv(cluster, 0).put("session", "Ada").ttl(TTL).everywhere().await?;
        for node in 0..3 {
            take_down(cluster, node, true).await?;
        }
        cluster.apply(&Fault::WallJump { node: MachineId(2), by_ms: 3_600_000 })?;
        cluster.start_together(0..3, 60 * SECOND).await;
        assert_expiry(world, &all(cluster), 1, deadline).await
    });
}

/// The writer, whose clock is behind, stays down. Its timestamp would make the entry look expired.
#[test]
fn remaining_ttl_survives_a_full_restart_despite_a_skewed_writer() {
    run(true, async |world, cluster| {
        let deadline = world.now() + TTL;
        kv(cluster, 2).put("session", "Ada").ttl(TTL).everywhere().await?;
        for node in 0..3 {
            take_down(cluster, node, true).await?;
        }
        world.sleep(100 * SECOND).await;
        cluster.start_together(0..2, 60 * SECOND).await;
        assert_expiry(world, &[kv(cluster, 0), kv(cluster, 1)], 1, deadline).await
    });
}

/// Both sides write more than the event history holds, so the entry arrives in a merged snapshot instead of
/// an event.
#[test]
fn a_merged_entry_keeps_its_countdown_after_its_writer_has_left() {
    run(false, async |world, cluster| {
        cluster.apply(&Fault::isolate(MachineId(2), 3))?;
        world.sleep(10 * SECOND).await;
        let deadline = world.now() + TTL;
        kv(cluster, 2).put("session", "Ada").ttl(TTL).await?;
        for node in [0, 2].into_iter().cycle().take(60) {
            kv(cluster, node).put(format!("filler/{node}"), vec![0; 60_000]).await?;
        }
        world.sleep(100 * SECOND).await;
        cluster.apply(&Fault::Heal)?;
        world.sleep(100 * SECOND).await;
        take_down(cluster, 2, true).await?;
        assert_expiry(world, &[kv(cluster, 0), kv(cluster, 1)], 1, deadline).await
    });
}

/// The other nodes receive the write only when its writer returns, long after the TTL has passed.
#[test]
fn write_replayed_from_disk_does_not_restart_its_ttl() {
    run(true, async |world, cluster| {
        cluster.apply(&Fault::isolate(MachineId(2), 3))?;
        kv(cluster, 2).put("session", "Ada").ttl(TTL).await?;
        take_down(cluster, 2, false).await?;
        world.sleep(TTL + 10 * SECOND).await;
        cluster.apply(&Fault::Heal)?;
        cluster.start_and_wait(2, 20 * SECOND).await;
        for node in all(cluster) {
            assert_eq!(node.get("session").await?, None);
        }
        Ok(())
    });
}

/// The schema of a `Kv` snapshot.
#[derive(Clone, Default, Serialize, Deserialize)]
struct EncodedSnapshot {
    map: Snapshot,
    refused: Vec<(Write, i64)>,
}

/// Mimics a `Kv` of a release without countdowns: it applies the extra writes of a snapshot, and never
/// expires an entry.
#[derive(Default)]
struct KvWithoutCountdowns(EncodedSnapshot);

#[devts::node("kv")]
impl Node for KvWithoutCountdowns {
    #[on]
    fn written(&mut self, _: Written) {}

    #[snapshot]
    fn snapshot(&self) -> EncodedSnapshot {
        self.0.clone()
    }

    #[restore]
    fn restore(&mut self, snapshot: EncodedSnapshot) -> Result {
        let mut map = KvMap::default();
        map.merge(snapshot.map.clone(), |_| {})?;
        for (write, number) in snapshot.refused {
            assert!(
                number < 0,
                "a non-negative number would be read as the timestamp of an evicted tombstone"
            );
            assert_eq!(map.apply(write)?, devts_nodes::Applied::default());
        }
        assert_eq!(map.snapshot(), snapshot.map);
        self.0.map = snapshot.map;
        Ok(())
    }
}

/// After a snapshot without countdowns, the timestamp of the entry gives its deadline.
#[test]
fn snapshots_are_exchanged_with_a_release_without_countdowns() {
    try_with_world(1, async |world| {
        let first = KvHandle::from(devts::join((), Kv::default()).runtime(world.machine("a")).await?);
        let deadline = world.now() + TTL;
        first.put("session", "Ada").ttl(TTL).await?;
        world.sleep(50 * SECOND).await;
        let old =
            devts::join(first.node().address(), KvWithoutCountdowns::default()).runtime(world.machine("b"));
        let old = old.must_join().await?;
        first.node().stop().await?;
        let mut new = devts::join(old.address(), Kv::default()).runtime(world.machine("c")).await?;
        world.sleep(SECOND).await;
        old.stop().await?;
        for name in ["d", "e"] {
            world.sleep(100 * SECOND).await;
            let next = devts::join(new.address(), Kv::default()).runtime(world.machine(name)).await?;
            std::mem::replace(&mut new, next).stop().await?;
        }
        assert_expiry(world, &[new.into()], 1, deadline).await
    });
}

#[test]
fn the_encoding_of_countdowns_stays_readable() {
    let state = [
        &b"\x01\x07session"[..],
        &[1, 7, 1, 1, 1, b'v', 1, 1, 0, 0xe0, 0xd4, 0x03, 1, 1, 7, 1], // a value with a TTL of 60 s
        b"\x02\x07session",
        &[0, 0, 7, 0, 0, 1], // taken by node 7 at wall time 0
        b"\x07session",
        &[0, 0, 0, 0, 0, 0xa1, 0x9c, 0x01], // 10 s remain, measured
    ];
    let donor = KvWithoutCountdowns(postcard::from_bytes(&state.concat()).unwrap());
    try_with_world(1, async |world| {
        let donor = devts::join((), donor).runtime(world.machine("a")).await?;
        let joiner = devts::join(donor.address(), Kv::default()).runtime(world.machine("b")).await?;
        assert_expiry(world, &[joiner.into()], 1, world.now() + 10 * SECOND).await
    });
}
