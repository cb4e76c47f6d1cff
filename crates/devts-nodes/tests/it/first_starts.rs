//! Random first starts of `Services`. The random seed chooses the number of instances, their nodes, their
//! start times and the latency between them.

use crate::instances::{Instances, Web};
use devts::sim::{Fault, MachineId, Place, SimCluster, World};
use devts::{Builder, Process, Result};
use devts_fixtures::nodes::Counter;
use devts_fixtures::{SECOND, from_seeds};
use devts_nodes::Services;
use std::time::Duration;

/// The node that a service joins in addition to those of `Services`.
#[derive(Clone, Copy, Debug)]
enum OwnNode {
    None,
    Persistent,
    InMemory,
}

async fn start(process: Process, place: Place, own_node: OwnNode) -> Result<Builder<Web>> {
    assert_eq!(place.start(), 1, "an instance had to be restarted");
    let services = Services::start(&process).await?;
    match own_node {
        OwnNode::None => {}
        OwnNode::Persistent => _ = process.join(Counter(0)).data(process.path("counter")?).await?,
        OwnNode::InMemory => _ = process.join(Counter(0)).await?,
    }
    Ok(process.join(Web(services)))
}

fn first_start(seed: u64) {
    let world = World::new(seed);
    let count = 1 + (seed % 12) as usize;
    let own_node =
        [OwnNode::None, OwnNode::Persistent, OwnNode::Persistent, OwnNode::InMemory, OwnNode::None];
    let own_node = own_node[(seed % 5) as usize];
    let spread_millis = [1, 1, 10, 100, 2000][(world.random() % 5) as usize];
    let max_latency_micros = [0, 0, 2000, 20_000][(world.random() % 4) as usize];
    let cluster =
        SimCluster::of_processes(&world, count, move |process, place| start(process, place, own_node));
    Instances { world, cluster }.check(async |instances| {
        let Instances { world, cluster } = instances;
        for (a, b) in (0..count).flat_map(|a| (0..a).map(move |b| (a, b))).filter(|_| max_latency_micros > 0)
        {
            let latency = Duration::from_micros(1 + world.random() % max_latency_micros);
            cluster.apply(&Fault::slow(MachineId(a), MachineId(b), latency))?;
        }
        let delay = |instance| (Duration::from_millis(world.random() % spread_millis), instance);
        let mut starts: Vec<(Duration, usize)> = (0..count).map(delay).collect();
        starts.sort();
        for (at, instance) in starts {
            world.sleep(at.saturating_sub(world.now())).await;
            cluster.start(instance)?;
        }
        instances.until_all_are_ready((10 * SECOND).saturating_sub(world.now())).await;
        assert!(cluster.broken().is_none(), "{:?}", cluster.broken());
        (0..count).try_for_each(|instance| instances.kill([instance]))
    });
}

#[test]
#[ignore = "slow"]
fn first_start_of_1_to_12_instances_is_ready_within_ten_seconds() {
    from_seeds("cargo test -p devts-nodes --test it first_starts::", first_start);
}

/// Eight instances start within 2 s, and several of them see a majority before the lowest one's next round.
#[test]
#[ignore = "slow"]
fn staggered_first_start_does_not_split_the_vote() {
    first_start(295);
}
