//! Simulates five instances under every kind of fault, and then replaces their machines one by one.

use crate::node::{self, Blobs, owners};
use crate::store::Store;
use devts::sim::{Faults, Run, Sim};
use devts::{NodeHandle, Result};
use futures_util::AsyncReadExt;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const INSTANCES: usize = 5;

/// For each key, the numbers of its last acknowledged write and of the later attempts.
type Expected = BTreeMap<String, Vec<u64>>;

#[test]
fn acknowledged_values_survive_faults_and_end_up_on_their_owners() {
    simulate(2);
}

#[test]
#[ignore = "slow"]
fn acknowledged_values_survive_for_many_random_seeds() {
    simulate(30);
}

fn simulate(seeds: u64) {
    devts::sim::seeds(seeds).check(|sim: &mut Sim<Blobs>| {
        let run = sim.processes(INSTANCES, async |process, _| node::builder(&process));
        run.cluster().restart_if(|_, _| true); // a disk fault can fail a start
        sim.real_ids();
        // Across a partition, only the clocks order two writes of one key.
        let has_wrong_clocks = sim.seed().is_multiple_of(2);
        sim.faults(Faults::all().clocks(has_wrong_clocks));
        sim.settling(900 * SECOND);
        sim.only_delivery();
        sim.workload(async move |run| {
            let expected = write(&run, if has_wrong_clocks { u64::MAX } else { 20 }).await;
            assert!(!expected.is_empty(), "no write was acknowledged");
            check(&run, &expected).await?;
            // As many as a key has replicas, so that values survive only if they move.
            for index in 0..3 {
                run.cluster().replace(index)?;
                read_all(&run, &run.node(4).expect("it is running"), &expected).await?;
                check(&run, &expected).await?;
            }
            Ok(())
        });
    });
}

/// Every 50th value spans several blocks and windows, and some are empty.
fn value(number: u64) -> Vec<u8> {
    number.to_be_bytes().repeat(if number % 50 == 1 { 80_000 } else { number as usize % 50 })
}

async fn write(run: &Run<Blobs>, keys: u64) -> Expected {
    let mut expected = Expected::new();
    for number in (0..).take_while(|_| !run.is_over()) {
        run.sleep(SECOND / 2).await;
        let Some(node) = run.pick() else { continue };
        let key = format!("../key {}", number % keys);
        let (sender, outcome) = async_channel::bounded(1);
        let put = put(node.clone(), key.clone(), number);
        // As in a server, the write runs on the instance, and dies with it.
        node.spawn(async move { _ = sender.send(put.await).await });
        match outcome.recv().await {
            Ok(Ok(())) => _ = expected.insert(key, vec![number]),
            _ => _ = expected.entry(key).and_modify(|numbers| numbers.push(number)),
        }
    }
    expected
}

async fn put(node: NodeHandle<Blobs>, key: String, number: u64) -> Result {
    Store::of(node).await?.put(key, &value(number)[..]).await
}

async fn read_all(run: &Run<Blobs>, node: &NodeHandle<Blobs>, expected: &Expected) -> Result {
    let store = Store::of(node.clone()).await?;
    for (key, numbers) in expected {
        let mut found = Vec::new();
        let blob = store.get(key.clone()).await?;
        blob.unwrap_or_else(|| panic!("{key} is lost")).value.read_to_end(&mut found).await?;
        assert!(numbers.iter().any(|number| value(*number) == found), "{key} is wrong at {:?}", run.now());
    }
    Ok(())
}

async fn check(run: &Run<Blobs>, expected: &Expected) -> Result {
    run.cluster().settled(120 * SECOND).await.expect("the cluster heals");
    run.sleep(30 * SECOND).await;
    let nodes = run.running();
    let mut holders = BTreeMap::<String, BTreeSet<_>>::new();
    for node in &nodes {
        for key in node.with(|blobs, _| blobs.files.all()).await?.into_keys() {
            holders.entry(key).or_default().insert(node.id());
        }
    }
    for (key, holders) in holders {
        assert_eq!(holders, owners(&nodes[0].view(), &key).into_iter().collect(), "the holders of {key}");
    }
    read_all(run, &nodes[0], expected).await
}
