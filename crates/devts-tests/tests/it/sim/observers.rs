//! Observers and invariants that end nodes or ask for them, and reported plans that fail again.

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
fn an_observer_may_kill_the_node_in_the_state_that_it_sees() {
    seeds(2).check(|sim: &mut Sim<Counter>| {
        let run = quiet(sim);
        sim.faults(Faults::none());
        let counts = sim.observe(move |counter: &Counter| {
            if counter.0 == 5 {
                run.kill(0);
            }
            counter.0
        });
        // Two calls wait at once, and the node takes both: the second one runs after the observer has killed it.
        for _ in 0..2 {
            let seen = counts.clone();
            sim.workload(async move |run: Run<Counter>| {
                while let Some(node) = run.node(0) {
                    let count = |counter: &mut Counter, _: &mut Context<Counter>| counter.0 += 1;
                    let _ = node.with(count).await; // the last call ends with the process
                }
                assert_eq!(seen.get(0), None, "n1 is down");
                Ok(())
            });
        }
        sim.always("no count is above 5", move || counts.all(|count| *count <= 5));
    });
}

#[test]
fn invariants_are_not_checked_while_a_passed_run_is_taken_down() {
    let missed = Arc::new(AtomicBool::new(false));
    seeds(1).check(|sim: &mut Sim<Counter>| {
        let (run, missed) = (quiet(sim), missed.clone());
        sim.faults(Faults::none());
        sim.always("the run has ended, or n1 runs", move || {
            missed.fetch_or(run.node(0).is_none(), Relaxed);
            true
        });
    });
    assert!(!missed.load(Relaxed));
}

/// A run lasts as long as its plan, also while the plan is shortened.
#[test]
fn a_reported_plan_of_a_long_test_fails_again() {
    let scenario = |plan: Plan| {
        move |sim: &mut Sim<Counter>| {
            let run = sim.nodes(3, |_| Counter(0));
            sim.plan(plan.clone());
            sim.always("n1 is not alone for long", move || {
                run.now() < Duration::from_secs(200) || run.node(0).is_some_and(|node| node.view().len() == 3)
            });
        }
    };
    let plan = Plan::parse("at 5s cut n1 from others\nat 300s heal", 3).expect("it is valid");
    let failure = seeds(1).run(scenario(plan)).expect_err("n1 is alone");
    let reported = failure.plan().expect("faults cause it").clone();
    let again = seeds(1).unshrunk().run(scenario(reported)).expect_err("it fails again");
    assert_eq!((again.broken(), again.at()), (failure.broken(), failure.at()));
}

/// The failure depends on milliseconds, as races do.
#[test]
fn a_reported_plan_fails_again_with_its_seed() {
    for odds in 2..6 {
        let scenario = |sim: &mut Sim<Counter>| {
            let run = quiet(sim);
            sim.faults(Faults::network().every(Duration::from_secs(1)));
            sim.always("no race is lost", move || {
                let is_alone = |node: usize| run.node(node).is_some_and(|node| node.view().len() < 3);
                !((0..3).any(is_alone) && run.now().as_millis().is_multiple_of(odds))
            });
        };
        let failure = seeds(100).run(scenario).expect_err("a cut node sees two at some time");
        let (seed, plan) = (failure.seed().expect("it has one"), failure.plan().expect("faults cause it"));
        let again = seeds(seed + 1).unshrunk().run(|sim: &mut Sim<Counter>| {
            scenario(sim);
            if sim.seed() == seed {
                sim.plan(plan.clone());
            }
        });
        let again = again.expect_err("it fails again");
        assert_eq!((again.seed(), again.broken(), again.at()), (Some(seed), failure.broken(), failure.at()));
    }
}
