//! Tests that the simulator finds a planted bug, shrinks the fault plan, and reproduces the failure from the
//! same random seed.

use super::child;
use devts::sim::{Broken, Faults, Run, Shared, Sim};
use devts::{Context, Event, Node};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("store.put")]
struct Put(u64);

#[derive(Default)]
struct Store {
    values: BTreeSet<u64>,
}

#[devts::node("store")]
impl Node for Store {
    #[on]
    fn put(&mut self, Put(value): Put) {
        self.values.insert(value);
    }
    #[snapshot]
    fn snapshot(&self) -> BTreeSet<u64> {
        self.values.clone()
    }
    #[restore]
    fn restore(&mut self, values: BTreeSet<u64>) {
        self.values = values;
    }
}

impl Store {
    /// The planted bug: the write is acknowledged before other nodes have it.
    fn write(&mut self, value: u64, cx: &mut Context<Self>) -> bool {
        self.values.insert(value);
        cx.emit(Put(value)).is_ok()
    }
}

fn scenario(sim: &mut Sim<Store>) {
    let acked = Shared::<BTreeSet<u64>>::default();
    sim.nodes(3, |_| Store::default());
    let stores = sim.observe(|store: &Store| store.values.clone());
    sim.faults(Faults::only_partitions().crashes(true).every(Duration::from_secs(5)));
    sim.workload({
        let acked = acked.clone();
        async move |run: Run<Store>| {
            let mut value = 0;
            while !run.is_over() {
                value += 1;
                if let Some(node) = run.pick()
                    && let Ok(true) = node.with(move |store, cx| store.write(value, cx)).await
                {
                    acked.with(|acked| acked.insert(value));
                }
                run.sleep(Duration::from_millis(100)).await;
            }
            Ok(())
        }
    });
    sim.eventually("every acknowledged write is everywhere", Duration::from_secs(10), move || {
        let acked = acked.get();
        for (node, values) in stores.values() {
            if let Some(lost) = acked.difference(&values).next() {
                return Err(format!("n{} is missing {lost}", node + 1));
            }
        }
        Ok(())
    });
}

#[test]
fn a_planted_bug_is_found_and_reported_with_a_short_fault_plan() {
    let failure = devts::sim::seeds(50).run(scenario).expect_err("the store has a bug");
    assert!(matches!(failure.broken(), Broken::Eventually { .. }), "{failure}");
    let plan = failure.plan().expect("the bug appears only under faults");
    assert!((1..=8).contains(&plan.steps.len()), "{failure}");
    let timeline = failure.timeline().expect("the timeline was written");
    assert!(fs::read_to_string(timeline).unwrap().starts_with("<svg"));
}

/// Fails on purpose. It only runs in the child process that the next test starts.
#[test]
fn fails_with_the_planted_bug() {
    if child::is_child() {
        devts::sim::seeds(50).check(scenario);
    }
}

#[test]
fn replay_command_reproduces_the_failure() {
    let (passed, first) = child::run("sim::bugs::fails_with_the_planted_bug", ("DEVTS_SIM_RUNS", "50"));
    assert!(!passed, "{first}");
    // The rest of the report can differ, because a slow machine shrinks the fault plan less.
    let seed_and_invariant = |text: &str| {
        let from = text.find("seed ").expect("the report names a seed");
        let seed = text[from..].split(',').next().expect("a time follows").to_owned();
        let invariant = text[from..].split('"').nth(1).expect("the invariant has a name").to_owned();
        (seed, invariant)
    };
    let line =
        first.lines().find_map(|line| line.trim().strip_prefix("replay ")).expect("a replay line").trim();
    let seed = line
        .strip_prefix("DEVTS_SEED=")
        .and_then(|rest| rest.split(' ').next())
        .expect("the command sets the seed");
    assert!(
        line.contains("cargo test -p devts ") && line.ends_with("bugs::fails_with_the_planted_bug"),
        "{line}"
    );
    let (passed, again) = child::run("sim::bugs::fails_with_the_planted_bug", ("DEVTS_SEED", seed));
    assert!(!passed && seed_and_invariant(&first) == seed_and_invariant(&again), "{first}\n{again}");
}
