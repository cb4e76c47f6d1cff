//! Simulates three instances with both counters, under crashes and partitions.

use super::{Counter, CounterHandle, counter};
use devts::sim::{Faults, Run, Shared, Sim};
use devts::{Error, FeedItem, Result};
use std::collections::BTreeMap;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const INSTANCES: usize = 3;

#[test]
fn counters_converge_separately_and_keep_acknowledged_additions() {
    simulate(2);
}

#[test]
#[ignore = "slow"]
fn counters_converge_for_many_random_seeds() {
    simulate(15);
}

fn simulate(seeds: u64) {
    devts::sim::seeds(seeds).check(|sim: &mut Sim<Counter>| {
        // The simulator returns the last node of each process, so the test keeps the handles of the first.
        let likes = Shared::<BTreeMap<usize, CounterHandle>>::default();
        let joined = likes.clone();
        sim.processes(INSTANCES, move |process, place| {
            let joined = joined.clone();
            async move {
                let handle = CounterHandle::new(counter(&process, "likes")?.await?);
                joined.with(|likes| likes.insert(place.node(), handle));
                counter(&process, "views")
            }
        });
        sim.faults(Faults::only_partitions().crashes(true).every(5 * SECOND));
        sim.lasting(30 * SECOND);
        sim.only_delivery();
        // The amounts differ so much that a single view among the likes fails the test.
        sim.workload(async move |run| {
            count(&run, 1, |node| likes.with(|likes| likes.get(&node).cloned())).await
        });
        sim.workload(async |run| count(&run, 1000, |node| run.node(node).map(CounterHandle::new)).await);
    });
}

/// Adds to one counter on random instances while the faults last, and then checks all of its replicas.
async fn count(run: &Run<Counter>, amount: u64, replica: impl Fn(usize) -> Option<CounterHandle>) -> Result {
    let mut acknowledged = 0;
    let mut attempted = 0;
    while !run.is_over() {
        if let Some(counter) = replica(run.below(INSTANCES as u64) as usize) {
            attempted += amount;
            acknowledged += counter.add(amount).await.map_or(0, |()| amount);
        }
        run.sleep(SECOND / 4).await;
    }
    run.sleep(40 * SECOND).await;

    let replicas: Vec<_> =
        (0..INSTANCES).map(|node| replica(node).expect("the instance is running")).collect();
    let total = replicas[0].get().await?;
    let mut totals = replicas[1].totals().await?;
    for replica in &replicas {
        let found = replica.get().await?;
        if found != total || found % amount != 0 || !(acknowledged..=attempted).contains(&found) {
            let expected = format!("{acknowledged} to {attempted}, and the first replica has {total}");
            return Err(Error::msg(format!("{:?} has {found}, expected {expected}", replica.node)));
        }
    }
    replicas[0].add(amount).await?;
    assert_eq!(totals.next().await, Some(FeedItem::Item(total + amount)));
    Ok(())
}
