//! A simulation of a node under random faults.

use devts::sim::{Faults, Sim};
use devts::{Event, Node};
use std::time::Duration;

#[derive(serde::Serialize, serde::Deserialize, Event)]
#[event("sum.add")]
struct Add(u64);

struct Sum(u64);

#[devts::node("sum")]
impl Node for Sum {
    #[on]
    fn add(&mut self, Add(amount): Add) {
        self.0 += amount;
    }
}

fn main() {
    devts::sim::seeds(1).check(|sim: &mut Sim<Sum>| {
        sim.nodes(3, |_place| Sum(0));
        let sums = sim.observe(|sum: &Sum| sum.0);
        sim.faults(Faults::only_partitions());
        sim.workload(async |run| {
            while !run.is_over() {
                if let Some(node) = run.pick() {
                    node.emit(Add(1)).await?;
                }
                run.sleep(Duration::from_millis(250)).await;
            }
            Ok(())
        });
        sim.eventually("a node has a sum", Duration::from_secs(60), move || sums.any(|sum| *sum > 0));
    });
}
