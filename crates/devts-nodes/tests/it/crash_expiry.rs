//! Tests that TTLs keep counting down when all nodes are killed before they have taken a checkpoint.

use devts::Result;
use devts::sim::{Fault, MachineId, SimCluster, World};
use devts_fixtures::{Operate, SECOND, try_with_world};
use devts_nodes::{Kv, KvHandle};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(60);
const HOUR_MS: i64 = 3_600_000;

struct Nodes {
    world: World,
    cluster: SimCluster<Kv>,
    len: usize,
}

impl Nodes {
    /// Runs a test on one node for each offset of a wall clock.
    fn run(offsets_ms: &[i64], test: impl AsyncFnOnce(&Nodes) -> Result) {
        try_with_world(1, async |world| {
            let len = offsets_ms.len();
            let cluster = SimCluster::new(world, len, move |place| {
                devts::join(place.seeds(), Kv::default()).expect(len).data("kv")
            });
            let nodes = Nodes { world: world.clone(), cluster, len };
            for (node, by_ms) in offsets_ms.iter().enumerate().filter(|(_, by_ms)| **by_ms != 0) {
                nodes.set_clock(node, *by_ms)?;
            }
            nodes.start(0..len).await?;
            test(&nodes).await
        });
    }

    fn kv(&self, node: usize) -> KvHandle {
        self.cluster.node(node).expect("the node is running").into()
    }

    fn set_clock(&self, node: usize, by_ms: i64) -> Result {
        Ok(self.cluster.apply(&Fault::WallJump { node: MachineId(node), by_ms })?)
    }

    /// Starts the nodes two seconds apart.
    async fn start(&self, nodes: impl IntoIterator<Item = usize>) -> Result {
        for node in nodes {
            self.cluster.start_and_wait(node, 2 * SECOND).await;
        }
        self.world.sleep(3 * SECOND).await;
        Ok(())
    }

    async fn kill_all(&self) -> Result {
        self.world.sleep(2 * SECOND).await;
        (0..self.len).try_for_each(|node| self.cluster.apply(&Fault::kill(MachineId(node))))?;
        self.world.sleep(8 * SECOND).await;
        Ok(())
    }

    /// Gives four keys the same deadline, each with another kind of write, and returns that deadline.
    async fn write(&self, writer: usize) -> Result<Duration> {
        let kv = self.kv(writer);
        kv.put("updated", "").everywhere().await?;
        // The timestamp of this entry keeps its first deadline.
        kv.create("shortened", "").ttl(100 * TTL).everywhere().await?;
        kv.put("put", "").ttl(TTL).everywhere().await?;
        kv.create("created", "").ttl(TTL).everywhere().await?;
        kv.update("updated", "").ttl(TTL).everywhere().await?;
        kv.touch("shortened", TTL).everywhere().await?;
        Ok(self.world.now() + TTL)
    }

    async fn assert_expiry(&self, deadline: Duration, case: &str) -> Result {
        self.world.sleep(deadline - 2 * SECOND - self.world.now()).await;
        for kv in self.cluster.running().into_iter().map(KvHandle::from) {
            for key in ["put", "created", "updated", "shortened"] {
                let left = kv.get_with_ttl(key).await?.and_then(|(_, left)| left);
                assert!(
                    left.is_some_and(|left| left.abs_diff(2 * SECOND) < SECOND),
                    "{case}: {key}: {left:?}"
                );
            }
        }
        self.world.sleep(4 * SECOND).await;
        for kv in self.cluster.running().into_iter().map(KvHandle::from) {
            assert_eq!(kv.scan("").await?, [], "{case}");
        }
        Ok(())
    }
}

#[test]
fn entries_expire_on_time_after_repeated_kills_of_all_nodes() {
    for len in [1, 2, 3, 5] {
        Nodes::run(&vec![0; len], async |nodes| {
            let deadline = nodes.write(len - 1).await?;
            for _ in 0..2 {
                nodes.kill_all().await?;
                nodes.start(0..len).await?;
            }
            nodes.assert_expiry(deadline, &format!("{len} nodes")).await
        });
    }
}

#[test]
fn entries_of_a_writer_with_a_wrong_clock_expire_on_time_although_it_stays_down() {
    for by_ms in [HOUR_MS, -HOUR_MS] {
        Nodes::run(&[0, 0, by_ms], async |nodes| {
            let deadline = nodes.write(2).await?;
            nodes.kill_all().await?;
            nodes.start(0..2).await?;
            nodes.assert_expiry(deadline, &format!("{by_ms} ms")).await
        });
    }
}

#[test]
#[ignore = "slow"]
fn entries_expire_on_time_if_one_node_restarts_with_a_wrong_clock() {
    for (wrong, by_ms) in (0..3).flat_map(|node| [(node, HOUR_MS), (node, -HOUR_MS)]) {
        Nodes::run(&[0; 3], async |nodes| {
            let deadline = nodes.write(1).await?;
            nodes.kill_all().await?;
            nodes.set_clock(wrong, by_ms)?;
            nodes.start(0..3).await?;
            nodes.assert_expiry(deadline, &format!("node {wrong}, {by_ms} ms")).await
        });
    }
}

/// The node that was down receives the writes long after they were made, and is then killed itself.
#[test]
fn late_arrival_of_a_write_does_not_extend_its_ttl() {
    Nodes::run(&[0; 2], async |nodes| {
        nodes.cluster.apply(&Fault::kill(MachineId(0)))?;
        nodes.world.sleep(10 * SECOND).await;
        let deadline = nodes.write(1).await?;
        for _ in 0..2 {
            nodes.kill_all().await?;
            nodes.start(0..2).await?;
        }
        nodes.assert_expiry(deadline, "").await
    });
}

/// The writer returns only for long enough to deliver its write, so no node has a countdown for it.
#[test]
fn late_write_of_a_clock_that_is_behind_does_not_expire_early() {
    Nodes::run(&[0, 0, -HOUR_MS], async |nodes| {
        let writer = MachineId(2);
        nodes.cluster.apply(&Fault::isolate(writer, 3))?;
        nodes.kv(2).put("late", "").ttl(TTL).await?;
        let deadline = nodes.world.now() + TTL;
        nodes.world.sleep(2 * SECOND).await;
        nodes.cluster.apply(&Fault::kill(writer))?;
        nodes.world.sleep(10 * SECOND).await;
        nodes.cluster.apply(&Fault::Heal)?;
        nodes.cluster.start(2)?;
        while nodes.kv(0).inspect(|map, _| map.entry("late").is_none()).await? {
            assert!(nodes.world.now() < deadline, "the write has not arrived");
            nodes.world.sleep(SECOND / 1000).await;
        }
        nodes.cluster.apply(&Fault::kill(writer))?;
        let arrival = nodes.world.now();
        nodes.world.sleep(deadline - SECOND - arrival).await;
        assert!(nodes.kv(0).get("late").await?.is_some());
        nodes.world.sleep(arrival + TTL + 3 * SECOND - nodes.world.now()).await;
        assert_eq!(nodes.kv(0).scan("").await?, []);
        Ok(())
    });
}
