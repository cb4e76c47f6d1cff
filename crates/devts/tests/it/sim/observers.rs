//! Tests observers and invariants that kill or look up nodes, and that reported fault plans reproduce their
//! failure.

use devts::sim::{Faults, Plan, Run, Sim, seeds};
use devts::{Context, Node};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

struct Counter(u64);

#[devts::node("counter")]
impl Node for Counter {}

fn quiet(sim: &mut Sim<Counter>) -> Run<Counter> {
    let run = sim.nodes(3, |_| Counter(0));
    sim.lasting(Duration::from_secs(10));
    run
}

#[test]
fn observer_can_kill_the_node_that_it_observes() {
    seeds(2).check(|sim: &mut Sim<Counter>| {
        let run = quiet(sim);
        sim.faults(Faults::none());
        let counts = sim.observe(move |counter: &Counter| {
            if counter.0 == 5 {
                run.kill(0);
            }
            counter.0
        });
        // Two calls are queued together, so the second one runs after the observer has killed the node.
        for _ in 0..2 {
            let seen = counts.clone();
            sim.workload(async move |run: Run<Counter>| {
                while let Some(node) = run.node(0) {
                    let count = |counter: &mut Counter, _: &mut Context<Counter>| counter.0 += 1;
                    let _ = node.with(count).await; // the last call fails when the node is killed
                }
                assert_eq!(seen.get(0), None, "n1 is down");
                Ok(())
            });
        }
        sim.always("no count is above 5", move || counts.all(|count| *count <= 5));
    });
}

#[test]
fn invariants_are_not_checked_during_teardown() {
    let missed = Arc::new(AtomicBool::new(false));
    seeds(1).check(|sim: &mut Sim<Counter>| {
        let run = quiet(sim);
        let missed = missed.clone();
        sim.faults(Faults::none());
        sim.always("the run has ended, or n1 runs", move || {
            missed.fetch_or(run.node(0).is_none(), Relaxed);
            true
        });
    });
    assert!(!missed.load(Relaxed));
}

/// A run must keep the duration of its original plan while the plan is being shrunk.
#[test]
#[ignore = "slow"]
fn shrunk_plan_of_a_long_test_reproduces_the_failure() {
    let scenario = |plan: Plan| {
        move |sim: &mut Sim<Counter>| {
            let run = sim.nodes(3, |_| Counter(0));
            sim.plan(plan.clone());
            sim.always("n1 is not alone for long", move || {
                run.now() < Duration::from_secs(200) || run.node(0).is_some_and(|node| node.view().len() == 3)
            });
        }
    };
    let plan = Plan::parse("at 5s cut n1 from others\nat 300s heal", 3).expect("the plan is valid");
    let failure = seeds(1).run(scenario(plan)).expect_err("n1 is alone");
    let reported = failure.plan().expect("the failure has a fault plan").clone();
    let again = seeds(1).unshrunk().run(scenario(reported)).expect_err("the failure reproduces");
    assert_eq!((again.broken(), again.at()), (failure.broken(), failure.at()));
}

/// Like a race condition, the failure depends on exact timing.
#[test]
fn reported_plan_reproduces_the_failure_with_its_seed() {
    for odds in 2..6 {
        let scenario = |sim: &mut Sim<Counter>| {
            let run = quiet(sim);
            sim.faults(Faults::network().every(Duration::from_secs(1)));
            sim.always("no race is lost", move || {
                let is_alone = |node: usize| run.node(node).is_some_and(|node| node.view().len() < 3);
                !((0..3).any(is_alone) && run.now().as_millis().is_multiple_of(odds))
            });
        };
        let failure = seeds(100).run(scenario).expect_err("some partition shrinks a view");
        let seed = failure.seed().expect("the failure has a seed");
        let plan = failure.plan().expect("the failure has a fault plan");
        let again = seeds(seed + 1).unshrunk().run(|sim: &mut Sim<Counter>| {
            scenario(sim);
            if sim.seed() == seed {
                sim.plan(plan.clone());
            }
        });
        let again = again.expect_err("the failure reproduces");
        assert_eq!((again.seed(), again.broken(), again.at()), (Some(seed), failure.broken(), failure.at()));
    }
}
