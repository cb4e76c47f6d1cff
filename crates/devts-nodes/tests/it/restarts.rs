//! Tests what the restart of a `Kv` with its disk costs, and that it delays no write, in virtual time.

mod long_absence;

use devts::sim::host::{Mode, What};
use devts::sim::{Fault, MachineId, Nodes, Settings, SimCluster, World};
use devts::{Config, Result};
use devts_fixtures::{MILLISECOND, Operate, SECOND, slow_link};
use devts_nodes::{Kv, KvHandle};
use futures_util::future::{Either, select};
use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

const TTL: Duration = Duration::from_secs(600);
const SESSIONS: usize = 3000;
/// A twentieth of the map. Querying the TTL of each session would also take more.
const FEW_BYTES: u64 = (SESSIONS * 400 / 20) as u64;

struct Replicas {
    world: World,
    cluster: SimCluster<Kv>,
}

impl Replicas {
    fn run(count: usize, configure: fn(&mut Config), test: impl AsyncFnOnce(&Replicas) -> Result) {
        assert_eq!(Replicas::first_failure(count, configure, test), None);
    }

    /// Like [`run`](Replicas::run), but returns the error of the first node that has failed.
    fn first_failure(
        count: usize,
        configure: fn(&mut Config),
        test: impl AsyncFnOnce(&Replicas) -> Result,
    ) -> Option<String> {
        let world = World::with(1, Settings::default(), Mode::Keep(10_000_000));
        let mut config = Config::lan();
        configure(&mut config);
        let cluster = SimCluster::new(&world, count, move |_| {
            let seeds = ["n1:4000", "n2:4000", "n3:4000"];
            devts::join(seeds, Kv::default()).config(config.clone()).expect(3).data("kv")
        });
        let replicas = Replicas { world, cluster };
        let result = replicas.world.block_on(async {
            replicas.cluster.start_together(0..count, 5 * SECOND).await;
            test(&replicas).await
        });
        result.unwrap().unwrap();
        replicas.cluster.broken().map(|failure| format!("{failure:?}"))
    }

    fn kv(&self, node: usize) -> KvHandle {
        self.cluster.node(node).expect("the node is running").into()
    }

    async fn fill(&self) -> Result {
        for batch in 0..SESSIONS / 100 {
            let sessions = (0..100).map(|number| (format!("session/{batch}/{number}"), vec![7; 400]));
            self.kv(batch % 3).put_all(sessions).ttl(TTL).everywhere().await?;
        }
        Ok(())
    }

    async fn take_down(&self, node: usize, is_graceful: bool) -> Result {
        if is_graceful {
            self.kv(node).node().stop().await?;
        }
        Ok(self.cluster.apply(&Fault::kill(MachineId(node)))?)
    }

    /// Starts a node, and returns as soon as it has joined.
    async fn start(&self, node: usize) -> Result<KvHandle> {
        self.cluster.start(node)?;
        let deadline = self.world.now() + 60 * SECOND;
        while self.cluster.node(node).is_none() {
            assert!(self.world.now() < deadline, "node {node} has not joined");
            self.world.sleep(MILLISECOND).await;
        }
        Ok(self.kv(node))
    }

    /// Starts a node, and returns the bytes that it has sent and received after two more seconds.
    async fn cost_of_start(&self, node: usize) -> Result<u64> {
        let began = self.world.now().as_nanos() as u64;
        self.start(node).await?;
        self.world.sleep(2 * SECOND).await;
        let bytes = |what: &What| match what {
            What::Write { machine, to, len, .. } if [*machine, *to].contains(&(node as u16)) => {
                u64::from(*len)
            }
            _ => 0,
        };
        Ok(self
            .world
            .trace(|trace| trace.lines().filter(|line| line.at >= began).map(|line| bytes(&line.what)).sum()))
    }

    async fn assert_equal_maps(&self) -> Result {
        let digest = async |node| self.kv(node).node().with(|kv, _| kv.store().digest()).await;
        for node in 1..self.cluster.len() {
            assert_eq!(digest(node).await?, digest(0).await?, "node {node}");
        }
        Ok(())
    }

    fn slow_down(&self, from: impl Into<Nodes>, to: usize, latency: Duration, rate: Option<u64>) -> Result {
        Ok(self.cluster.apply(&slow_link(from, MachineId(to), latency, rate))?)
    }

    /// Confirms writes on `writer` one after another while `work` runs. Returns the output of `work`, the key
    /// of the last confirmed write and the longest time that a write has taken.
    async fn write_during<T>(
        &self,
        writer: usize,
        work: impl Future<Output = Result<T>>,
    ) -> Result<(T, String, Duration)> {
        let confirmed = Cell::new(0);
        let longest = Cell::new(Duration::ZERO);
        let began = Cell::new(self.world.now());
        let writes = async {
            loop {
                began.set(self.world.now());
                let key = format!("login/{}", confirmed.get() + 1);
                self.kv(writer).put(key, "Ada").everywhere().await.unwrap();
                confirmed.set(confirmed.get() + 1);
                longest.set(longest.get().max(self.world.now() - began.get()));
            }
        };
        let Either::Left((output, _)) = select(pin!(work), pin!(writes)).await;
        Ok((output?, format!("login/{}", confirmed.get()), longest.get().max(self.world.now() - began.get())))
    }
}

#[test]
fn restart_fetches_only_the_missed_writes() {
    for is_graceful in [true, false] {
        Replicas::run(
            3,
            |_| {},
            async |replicas| {
                replicas.fill().await?;
                replicas.take_down(2, is_graceful).await?;
                // The emitters undo each other's writes, and their events arrive in any order.
                for (first, second) in [(0, 1), (1, 0)] {
                    let key = format!("token/{first}");
                    replicas.kv(first).put(&key, "Ada").everywhere().await?;
                    replicas.kv(second).revoke([&key]).everywhere().await?;
                    replicas.kv(second).delete(&format!("session/0/{first}")).everywhere().await?;
                }
                let bytes = replicas.cost_of_start(2).await?;
                assert!(bytes < FEW_BYTES, "{bytes} bytes");
                assert_eq!(replicas.kv(2).scan("token/").await?.len(), 0);
                replicas.assert_equal_maps().await
            },
        );
    }
}

#[test]
#[ignore = "slow"]
fn restart_fetches_the_missed_writes_of_origins_that_have_restarted_too() {
    let tree: fn(&mut Config) = |config| config.engine.full_mesh = 2;
    for (topology, configure) in [("mesh", (|_| {}) as fn(&mut Config)), ("tree", tree)] {
        Replicas::run(5, configure, async |replicas| {
            replicas.fill().await?;
            for (node, other) in (0..5).map(|node| (node, (node + 1) % 5)) {
                replicas.take_down(node, node % 2 == 0).await?;
                replicas.kv(other).put(format!("before/{node}"), "Ada").ttl(TTL).everywhere().await?;
                replicas.take_down(other, node < 3).await?;
                replicas.start(other).await?.put(format!("after/{node}"), "Ada").everywhere().await?;
                let bytes = replicas.cost_of_start(node).await?;
                assert!(bytes < FEW_BYTES, "node {node} in a {topology}: {bytes} bytes");
                replicas.assert_equal_maps().await?;
            }
            Ok(())
        });
    }
}

#[test]
fn restart_restores_a_snapshot_when_the_missed_writes_are_gone() {
    Replicas::run(
        3,
        |config| config.engine.history = 1 << 20,
        async |replicas| {
            replicas.kv(2).put("session", "Ada").everywhere().await?;
            replicas.take_down(2, true).await?;
            replicas.kv(0).delete("session").await?;
            for _ in 0..40 {
                replicas.kv(0).put("filler", vec![7; 50_000]).everywhere().await?;
            }
            let began = replicas.world.now();
            assert_eq!(replicas.start(2).await?.get("session").await?, None);
            assert!(replicas.world.now() - began < SECOND, "the gap should be detected without a timeout");
            assert_eq!(replicas.cluster.counts().gaps, 0);
            replicas.assert_equal_maps().await
        },
    );
}

#[test]
#[ignore = "slow"]
fn missed_and_stored_writes_keep_their_deadlines_whatever_the_clocks_say() {
    for (skewed, is_graceful) in [(None, true), (None, false), (Some(1), false), (Some(2), true)] {
        Replicas::run(
            3,
            |_| {},
            async |replicas| {
                if let Some(node) = skewed {
                    replicas.cluster.apply(&Fault::WallJump { node: MachineId(node), by_ms: -120_000 })?;
                }
                replicas.fill().await?;
                replicas.take_down(2, is_graceful).await?;
                for node in [0, 1] {
                    replicas.kv(node).put(format!("missed/{node}"), "Ada").ttl(TTL).everywhere().await?;
                }
                replicas.world.sleep(60 * SECOND).await;
                replicas.cost_of_start(2).await?;
                for key in ["missed/0", "missed/1", "session/0/0", "session/1/0", "session/29/99"] {
                    let remaining = async |node| {
                        replicas.kv(node).node().with(move |kv, cx| kv.remaining_ttl(key, cx)).await
                    };
                    let error = remaining(2).await?.unwrap().abs_diff(remaining(0).await?.unwrap());
                    assert!(error < SECOND, "{key} is off by {error:?} with a wrong clock on {skewed:?}");
                }
                Ok(())
            },
        );
    }
}

#[test]
fn starting_node_delays_no_write_and_has_every_confirmed_write_when_it_serves() {
    // The missed writes fit into the first event history, but not into the second.
    for configure in [|_: &mut Config| {}, |config: &mut Config| config.engine.history = 1 << 20] {
        Replicas::run(3, configure, async |replicas| {
            replicas.take_down(2, true).await?;
            for number in 0..30 {
                replicas.kv(0).put(format!("filler/{number}"), vec![7; 50_000]).everywhere().await?;
            }
            replicas.slow_down(MachineId(0), 2, MILLISECOND, Some(500_000))?;
            // The writer learns late that the node is ready, and its writes arrive late.
            replicas.slow_down(MachineId(1), 2, 50 * MILLISECOND, Some(500_000))?;
            let (restarted, last_key, longest) = replicas.write_during(1, replicas.start(2)).await?;
            assert!(restarted.get(&last_key).await?.is_some(), "{last_key} is missing");
            assert!(longest < 500 * MILLISECOND, "a write has waited for {longest:?}");
            Ok(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn missed_writes_do_not_get_their_full_ttl_again() {
    Replicas::run(
        3,
        |_| {},
        async |replicas| {
            replicas.kv(2).put("stored", "Ada").everywhere().await?;
            replicas.take_down(2, true).await?;
            let deadline = replicas.world.now() + TTL;
            // Too many entries for the check of their deadlines to finish before the join does.
            for batch in 0..17 {
                let fillers = (0..500).map(|number| (format!("filler/{batch}/{number}"), ""));
                replicas.kv(0).put_all(fillers).ttl(TTL).everywhere().await?;
            }
            replicas.kv(0).put("token", "Ada").ttl(TTL).everywhere().await?;
            replicas.world.sleep(20 * SECOND).await;
            replicas.slow_down(MachineId(0), 2, 50 * MILLISECOND, None)?;
            replicas.slow_down(MachineId(1), 2, 50 * MILLISECOND, None)?;
            let restarted = replicas.start(2).await?;
            assert!(restarted.node().with(|kv, cx| kv.rename("token", "moved", cx)).await??);
            replicas.world.sleep(SECOND).await;
            let remaining = replicas.kv(0).get_with_ttl("moved").await?.unwrap().1.unwrap();
            let error = (replicas.world.now() + remaining).abs_diff(deadline);
            assert!(error < 2 * SECOND, "the deadline is off by {error:?}");
            Ok(())
        },
    );
}

#[test]
fn stopping_node_does_not_serve_a_value_whose_removal_is_confirmed() {
    Replicas::run(
        3,
        |_| {},
        async |replicas| {
            let stopping = replicas.kv(2);
            stopping.put("session", "Ada").everywhere().await?;
            assert!(stopping.get("session").await?.is_some());
            // The stop takes as long as node 1 needs to acknowledge the last write.
            replicas.slow_down(MachineId(1), 2, 700 * MILLISECOND, None)?;
            stopping.put("last", "Ada").await?;
            let stop = pin!(stopping.node().stop());
            let read = pin!(async {
                let first = stopping.get("session").await;
                replicas.kv(0).revoke(["session"]).everywhere().await?;
                Result::<_>::Ok([first, stopping.get("session").await])
            });
            let Either::Right((reads, _)) = select(stop, read).await else { panic!("the stop was too fast") };
            for read in reads? {
                assert!(read.is_err(), "{read:?}");
            }
            Ok(())
        },
    );
}

#[test]
fn stopping_node_delays_no_write() {
    Replicas::run(
        3,
        |_| {},
        async |replicas| {
            // The stop takes as long as node 1 needs to acknowledge the last write.
            replicas.slow_down(MachineId(1), 2, 700 * MILLISECOND, None)?;
            replicas.kv(2).put("session", "Ada").await?;
            let began = replicas.world.now();
            let ((), _, longest) = replicas.write_during(0, replicas.take_down(2, true)).await?;
            assert!(replicas.world.now() - began > SECOND);
            assert!(longest < 100 * MILLISECOND, "a write has waited for {longest:?}");
            Ok(())
        },
    );
}

#[test]
#[ignore = "slow"]
fn first_write_after_a_restart_is_not_delayed_in_a_broadcast_tree() {
    Replicas::run(
        21,
        |config| config.engine.full_mesh = 8,
        async |replicas| {
            for (node, is_graceful) in [(4, true), (0, false), (17, true), (9, false)] {
                replicas.kv(node).put("session", "before").everywhere().await?;
                replicas.take_down(node, is_graceful).await?;
                let restarted = replicas.start(node).await?;
                let began = replicas.world.now();
                restarted.put("session", "after").everywhere().await?;
                let waited = replicas.world.now() - began;
                assert!(waited < 200 * MILLISECOND, "the write on node {node} has waited for {waited:?}");
                replicas.world.sleep(SECOND).await;
            }
            replicas.assert_equal_maps().await
        },
    );
}
