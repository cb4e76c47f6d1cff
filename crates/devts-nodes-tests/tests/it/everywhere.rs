//! Tests of `Writing::everywhere`, which waits until all members have applied a write, in virtual time.

use devts::Result;
use devts::sim::{Fault, MachineId, SimCluster, World};
use devts_nodes::{Kv, KvError, KvHandle};
use futures_util::future::join;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn run<F: Future<Output = Result>>(test: impl Fn(World, SimCluster<Kv>) -> F) {
    for seed in 0..5 {
        let world = World::new(seed);
        let cluster = SimCluster::new(&world, 3, |place| devts::join(place.seeds(), Kv::default()));
        let ran = world.block_on(async {
            (0..3).try_for_each(|node| cluster.start(node))?;
            world.sleep(5 * SECOND).await;
            test(world.clone(), cluster).await
        });
        ran.unwrap().unwrap_or_else(|error| panic!("seed {seed}: {error:?}"));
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
