//! Randomized runs with all types of fault: events are delivered, views converge, and runs are deterministic.

use devts::sim::{Plan, Run, Sim, SimCluster, World};
use devts::{Event, Node};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("count.add")]
struct Add(u64);

#[derive(Default)]
struct Counter(u64);

#[devts::node("counter")]
impl Node for Counter {
    #[on]
    fn add(&mut self, Add(by): Add) {
        self.0 += by;
    }
}

fn scenario(sim: &mut Sim<Counter>) {
    let nodes = 3 + (sim.random() % 4) as usize;
    sim.nodes(nodes, |_| Counter::default());
    sim.lasting(Duration::from_secs(90));
    sim.workload(async |run: Run<Counter>| {
        while !run.is_over() {
            if let Some(node) = run.pick() {
                let by = run.below(10);
                let _ = node
                    .with(move |counter, cx| {
                        counter.0 += by;
                        cx.emit(Add(by)).is_ok()
                    })
                    .await;
            }
            run.sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    });
    sim.only_delivery();
}

#[test]
#[ignore = "slow"]
fn all_events_are_delivered_or_reported_under_faults() {
    let summary = devts::sim::seeds(4).twice(2).run(scenario).unwrap_or_else(|failure| panic!("{failure}"));
    assert!(summary.counts.emitted > 4 * 500 && summary.counts.handled > summary.counts.emitted, "{summary}");
}

#[test]
fn nodes_that_expect_each_other_and_a_guest_form_a_cluster_before_the_faults() {
    let plan = Plan::parse("at 11s wall n1 +300d\nat 12s wall n1 +300d", 3).expect("the plan is valid");
    devts::sim::seeds(2).check(|sim: &mut Sim<Counter>| {
        sim.joining(3, |place| {
            let node = devts::join(place.seeds(), Counter::default());
            if place.node() == 2 { node.guest() } else { node.expect(2) }
        });
        sim.plan(plan.clone());
        sim.workload(async |run: Run<Counter>| {
            assert!(run.now() < Duration::from_secs(10), "the workload begins at {:?}", run.now());
            Ok(())
        });
        sim.only_delivery();
    });
}

/// Otherwise a test with many random seeds would leak the nodes of every run.
#[test]
fn the_nodes_of_a_cluster_are_dropped_with_its_world() {
    struct Holder(#[expect(dead_code, reason = "only its reference count is used")] Arc<()>);
    #[devts::node("holder")]
    impl Node for Holder {}

    let world = World::new(1);
    let counted = Arc::new(());
    let held = counted.clone();
    let cluster = SimCluster::new(&world, 2, move |place| devts::join(place.seeds(), Holder(held.clone())));
    world.block_on(cluster.form(Duration::from_secs(10))).unwrap().unwrap();
    drop((cluster, world));
    assert_eq!(Arc::strong_count(&counted), 1);
}

#[test]
fn task_that_holds_its_run_is_dropped_at_the_end_of_the_run() {
    let counted = Arc::new(());
    devts::sim::seeds(1).check(|sim: &mut Sim<Counter>| {
        let run = sim.nodes(1, |_| Counter::default());
        let held = (run.clone(), counted.clone());
        run.cluster().world().spawn(async move {
            let _held = held;
            std::future::pending().await
        });
        sim.lasting(Duration::from_secs(1));
        sim.only_delivery();
    });
    assert_eq!(Arc::strong_count(&counted), 1);
}
