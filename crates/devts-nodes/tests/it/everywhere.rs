//! Tests of `Writing::everywhere`, which waits until all members have applied a write, in virtual time.

use devts::Result;
use devts::sim::{Fault, MachineId, Nodes, SimCluster, World};
use devts_fixtures::{MINUTE, Operate, SECOND, logs, slow_one_way, try_with_world};
use devts_nodes::{Kv, KvError, KvHandle};
use futures_util::future::{Either, join, join_all, select, try_join_all};
use std::pin::pin;
use std::time::Duration;

fn run<F: Future<Output = Result>>(test: impl Fn(World, SimCluster<Kv>) -> F) {
    for seed in 0..5 {
        try_with_world(seed, async |world| {
            let cluster = SimCluster::new(world, 3, |place| devts::join(place.seeds(), Kv::default()));
            cluster.start_together(0..3, 5 * SECOND).await;
            test(world.clone(), cluster).await
        });
    }
}

fn nodes(cluster: &SimCluster<Kv>) -> Vec<KvHandle> {
    cluster.running().into_iter().map(KvHandle::from).collect()
}

#[test]
fn everywhere_write_is_visible_to_the_next_read_on_any_node() {
    run(async |_, cluster| {
        let nodes = nodes(&cluster);
        for number in 0..50 {
            let writer = &nodes[number % 3];
            let key = format!("{}", number % 7);
            writer.put(key.as_str(), number.to_string()).everywhere().await?;
            for node in &nodes {
                assert_eq!(node.get(&key).await?, Some(number.to_string().into()));
            }
            if number % 5 == 0 {
                assert!(writer.delete(&key).everywhere().await?);
                for node in &nodes {
                    assert_eq!(node.get(&key).await?, None);
                }
            }
        }
        Ok(())
    });
}

#[test]
fn everywhere_write_does_not_wait_for_a_failed_node() {
    run(async |world, cluster| {
        cluster.apply(&Fault::PowerOff { node: MachineId(2) })?;
        let started = world.now();
        nodes(&cluster)[0].put("k", "v").everywhere().await?;
        assert!(world.now() - started < 6 * SECOND);
        Ok(())
    });
}

#[test]
fn unconfirmed_write_names_the_slow_nodes_and_still_reaches_them() {
    run(async |world, cluster| {
        let nodes = nodes(&cluster);
        let busy = nodes[2].node().call(|_, cx| Box::pin(cx.sleep(30 * SECOND)));
        let (ended, written) = join(busy, nodes[0].put("k", "v").everywhere()).await;
        ended?;
        let Err(KvError::Unconfirmed(missing)) = written else { panic!("{written:?}") };
        assert_eq!(missing, [nodes[2].node().id()]);
        world.sleep(SECOND).await;
        for node in &nodes {
            assert_eq!(node.get("k").await?, Some("v".into()));
        }
        Ok(())
    });
}

/// Gives every link the same latency.
fn set_latency(cluster: &SimCluster<Kv>, latency: Duration) -> Result {
    for node in (0..3).map(MachineId) {
        let from = Nodes::from(node);
        cluster.apply(&slow_one_way(&from, from.others(3), latency, None))?;
    }
    Ok(())
}

async fn calls_sent(kv: &KvHandle) -> Result<u64> {
    Ok(kv.node().stats().await?.counted.engine.calls_sent)
}

/// All nodes write at once, so each waits for the others while they wait for it.
#[test]
fn concurrent_writes_are_confirmed_together_in_one_round_trip() {
    const LATENCY: Duration = Duration::from_millis(20);
    run(async |world, cluster| {
        set_latency(&cluster, LATENCY)?;
        let nodes = nodes(&cluster);
        let before = calls_sent(&nodes[0]).await?;
        let started = world.now();
        try_join_all((0..300).map(|key| nodes[key % 3].put(key.to_string(), "v").everywhere())).await?;
        assert!(world.now() - started < 3 * LATENCY, "{:?}", world.now() - started);
        assert!(calls_sent(&nodes[0]).await? - before <= 4, "two rounds, with one request per member");
        for node in &nodes {
            assert_eq!(node.scan("").await?.len(), 300);
            assert_eq!(node.node().stats().await?.counted.engine.deadlocks, 0);
        }
        Ok(())
    });
}

#[test]
fn cancelled_write_does_not_stall_the_writes_of_its_round() {
    run(async |world, cluster| {
        set_latency(&cluster, SECOND / 10)?;
        let nodes = nodes(&cluster);
        let write = |key: &'static str| nodes[0].put(key, "v").everywhere();
        let cancelled = async {
            let writes = join(write("first round"), write("second round"));
            select(pin!(writes), pin!(world.sleep(SECOND / 100))).await;
        };
        join(cancelled, write("kept")).await.1?;
        assert_eq!(nodes[2].get("kept").await?, Some("v".into()));
        Ok(())
    });
}

/// Races between threads do not occur in the simulator. A lost wakeup would leave a writer waiting forever.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn writes_complete_while_other_threads_cancel_theirs() -> Result {
    let first = devts::join((), Kv::default()).await?;
    let second = devts::join(first.address(), Kv::default()).must_join().await?;
    let writers = (0..16).map(|writer| {
        let kv = KvHandle::from(first.clone());
        tokio::spawn(async move {
            for number in 0..200 {
                let write = kv.put(format!("{writer}/{number}"), "v").everywhere();
                match writer % 4 {
                    0 => _ = select(write, pin!(kv.node().sleep(SECOND / 1000))).await,
                    _ => write.await.unwrap(),
                }
            }
        })
    });
    let Either::Left((written, _)) =
        select(pin!(try_join_all(writers)), pin!(first.sleep(120 * SECOND))).await
    else {
        panic!("a write never completed");
    };
    written?;
    second.stop().await?;
    Ok(first.stop().await?)
}

#[test]
fn waiting_writes_fail_when_their_node_stops() {
    run(async |world, cluster| {
        let nodes = nodes(&cluster);
        let busy = nodes[2].node().call(|_, cx| Box::pin(cx.sleep(120 * SECOND)));
        let writes = join_all((0..3).map(|key| nodes[0].put(key.to_string(), "v").everywhere()));
        let stop = async {
            world.sleep(SECOND).await;
            nodes[0].node().stop().await
        };
        let (_, (written, _)) = join(busy, join(writes, stop)).await;
        for result in written {
            assert!(matches!(result, Err(KvError::Unconfirmed(_))), "{result:?}");
        }
        Ok(())
    });
}

/// A later write of the first key reaches a member before the batch does, and must not confirm the batch.
#[test]
fn batch_is_confirmed_only_when_all_of_its_keys_have_arrived() {
    run(async |world, cluster| {
        let nodes = nodes(&cluster);
        // The request overtakes the batch, which is queued behind a large event.
        cluster.apply(&slow_one_way(MachineId(0), MachineId(2), SECOND / 10, Some(200_000)))?;
        nodes[0].put("large", vec![0; 600_000]).await?;
        let batch = async {
            nodes[0].put_all([("a", "batch"), ("b", "batch")]).everywhere().await?;
            nodes[2].get("b").await
        };
        let overwrite = async {
            world.sleep(SECOND / 100).await;
            nodes[1].put("a", "later").await
        };
        let (second_key, overwritten) = join(batch, overwrite).await;
        overwritten?;
        assert_eq!(second_key?, Some("batch".into()));
        Ok(())
    });
}

/// The failed `create` waits for the write of another node, which is slow to reach one member.
#[test]
fn call_that_writes_nothing_does_not_delay_other_writes() {
    run(async |world, cluster| {
        let nodes = nodes(&cluster);
        cluster.apply(&slow_one_way(MachineId(1), MachineId(2), SECOND, None))?;
        let started = world.now();
        nodes[1].put("taken", "v").await?;
        world.sleep(SECOND / 10).await;
        let create = async {
            assert!(!nodes[0].create("taken", "other").everywhere().await?);
            nodes[2].get("taken").await
        };
        let writes = async {
            try_join_all((0..10).map(|key| nodes[0].put(key.to_string(), "v").everywhere())).await?;
            Result::Ok(world.now() - started)
        };
        let (taken, elapsed) = join(create, writes).await;
        assert_eq!(taken?, Some("v".into()));
        assert!(elapsed? < SECOND / 5);
        Ok(())
    });
}

/// Each write fits into a message, but the request for a whole round does not.
#[test]
fn round_that_exceeds_the_message_size_is_confirmed_write_by_write() {
    try_with_world(1, async |world| {
        let mut config = devts::Config::lan();
        config.engine.max_message = 64 << 10;
        let writer = devts::join((), Kv::default()).config(config).runtime(world.machine("a")).await?;
        let reader = devts::join(writer.address(), Kv::default()).runtime(world.machine("b")).await?;
        world.sleep(SECOND).await;
        let writer = KvHandle::from(writer);
        try_join_all((0..200).map(|key| writer.put(format!("{key:1000}"), "v").everywhere())).await?;
        assert_eq!(KvHandle::from(reader).scan("").await?.len(), 200);
        Ok(())
    });
}

/// Makes confirmed writes on all nodes for this long. Returns the addresses that their gauges then blame.
async fn blamed_after(world: &World, nodes: &[KvHandle], time: Duration) -> Result<Vec<String>> {
    let until = world.now() + time;
    let write = async |node: &KvHandle| {
        while world.now() < until {
            node.put("k", "v").everywhere().await?;
            world.sleep(SECOND / 5).await;
        }
        let gauges = node.node().stats().await?.labeled_gauges.into_iter();
        let series =
            gauges.filter(|gauge| gauge.name == "devts_member_confirms_late").flat_map(|gauge| gauge.series);
        Result::<_>::Ok(Vec::from_iter(series.filter(|(_, value)| *value == 1).map(|(address, _)| address)))
    };
    Ok(try_join_all(nodes.iter().map(write)).await?.concat())
}

#[test]
fn member_that_keeps_confirming_late_is_named_until_it_recovers() {
    let sick = MachineId(2);
    let others = [MachineId(0), MachineId(1)];
    for fault in [
        Fault::slow(sick, others, SECOND / 20),
        Fault::lose(20, sick, others),
        Fault::Starve { node: sick, delay: SECOND / 20, time: MINUTE },
    ] {
        run(async |world, cluster| {
            logs::capture();
            let nodes = nodes(&cluster);
            let address = nodes[2].node().address().to_string();
            cluster.apply(&fault)?;
            assert_eq!(blamed_after(&world, &nodes, MINUTE).await?, [&*address; 2], "{fault}");
            assert_eq!(logs::count(&format!("at {address} keeps confirming")), 2);
            cluster.apply(&Fault::Heal)?;
            // The alarm also ends without any further write.
            world.sleep(75 * SECOND).await;
            assert_eq!(blamed_after(&world, &nodes, Duration::ZERO).await?, [""; 0]);
            assert_eq!(logs::count("keeps confirming"), 2);
            blamed_after(&world, &nodes, MINUTE).await?;
            assert_eq!(blamed_after(&world, &nodes, MINUTE).await?, [""; 0]);
            Ok(())
        });
    }
}

#[test]
fn member_that_stalls_now_and_then_is_not_named() {
    run(async |world, cluster| {
        logs::capture();
        for _ in 0..10 {
            cluster.apply(&Fault::pause(MachineId(2), SECOND * 3 / 2))?;
            blamed_after(&world, &nodes(&cluster), 6 * SECOND).await?;
        }
        assert_eq!(logs::count("keeps confirming"), 0);
        Ok(())
    });
}
