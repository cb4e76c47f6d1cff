//! Tests how the simulator reports invalid tests and nondeterministic nodes.

#![allow(clippy::disallowed_types, reason = "these nodes break the rules on purpose")]

use super::child;
use devts::sim::{Broken, Failure, Fault, Faults, Run, Seeds, Shared, Sim, SimCluster, World, seeds};
use devts::{Context, Event, Node};
use devts_fixtures::wait_while;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::time::{Duration, SystemTime};

#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("odd.say")]
struct Say(u64);

/// A node with a configurable bug, which `poke` triggers.
struct Buggy {
    bug: Bug,
    heard: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Bug {
    None,
    HashOrder,
    WallClock,
    Panic,
    Thread,
    Echo,
}

#[devts::node("odd")]
impl Node for Buggy {
    #[on]
    fn say(&mut self, Say(number): Say, cx: &mut Context<Self>) {
        self.heard += 1;
        if self.bug == Bug::Echo && cx.id().get() == number % 3 + 1 {
            cx.emit(Say(cx.id().get())).expect("one event fits");
        }
    }
}

impl Buggy {
    fn poke(&mut self, cx: &mut Context<Self>) {
        match self.bug {
            Bug::None | Bug::Echo => cx.emit(Say(cx.id().get())).expect("one event fits"),
            Bug::HashOrder => {
                let numbers: HashMap<u64, ()> = (0..20).map(|number| (number, ())).collect();
                numbers.keys().for_each(|number| cx.emit(Say(*number)).expect("few events fit"));
            }
            Bug::WallClock => {
                let now = SystemTime::now()
                    .duration_since(SystemTime::UNIX_EPOCH)
                    .expect("the clock is after 1970");
                cx.emit(Say(now.as_nanos() as u64)).expect("one event fits");
            }
            Bug::Panic => panic!("the {} is missing", "ledger"),
            Bug::Thread => {
                let handle = cx.handle();
                let thread =
                    std::thread::Builder::new().name("mine".into()).spawn(move || drop(handle.set_info(&1)));
                thread.expect("the thread starts").join().expect("the thread does not panic");
            }
        }
    }
}

/// Sets up three buggy nodes without faults, and pokes one of them.
fn buggy(sim: &mut Sim<Buggy>, bug: Bug) -> Run<Buggy> {
    let run = sim.nodes(3, move |_| Buggy { bug, heard: 0 });
    sim.faults(Faults::none());
    sim.lasting(Duration::from_secs(5));
    sim.settling(Duration::from_secs(10));
    sim.workload(async |run: Run<Buggy>| {
        if let Some(node) = run.pick() {
            let _ = node.with(|buggy, cx| buggy.poke(cx)).await;
        }
        Ok(())
    });
    run
}

fn failure(seeds: Seeds, scenario: impl Fn(&mut Sim<Buggy>) + Sync) -> Failure {
    *seeds.run(scenario).expect_err("this test must fail")
}

#[test]
fn hash_order_and_the_real_clock_are_reported_as_nondeterminism() {
    for bug in [Bug::HashOrder, Bug::WallClock] {
        let failure = failure(seeds(3), |sim| {
            buggy(sim, bug);
            sim.only_delivery();
        });
        assert!(matches!(failure.broken(), Broken::Nondeterminism(_)), "{failure}");
        assert!(failure.to_string().contains("iterating over a HashMap or HashSet, SystemTime"), "{failure}");
    }
}

#[test]
fn a_panic_is_reported_with_its_location() {
    let failure = failure(seeds(3), |sim| {
        buggy(sim, Bug::Panic);
        sim.only_delivery();
    });
    let Broken::Panicked { text } = failure.broken() else { panic!("{failure}") };
    assert!(text.starts_with("the ledger is missing (") && text.contains("mistakes.rs:"), "{text}");
}

#[test]
#[ignore = "slow"]
fn a_workload_that_never_waits_is_reported() {
    let failure = failure(seeds(1), |sim| {
        buggy(sim, Bug::None);
        sim.workload(async |run: Run<Buggy>| {
            (0..3).for_each(|node| run.kill(node));
            while !run.is_over() {
                let Some(node) = run.pick() else { continue };
                let _ = node.with(|buggy, cx| buggy.poke(cx)).await;
            }
            Ok(())
        });
        sim.only_delivery();
    });
    assert!(failure.to_string().contains("a loop of the workload never waits"), "{failure}");
}

#[test]
fn panics_can_be_allowed() {
    let summary = seeds(2).run(|sim: &mut Sim<Buggy>| {
        let run = buggy(sim, Bug::Panic);
        sim.allow_panics();
        sim.sometimes("the node is gone", move || run.down() > 0);
    });
    let failure = summary.expect_err("the stopped node is not started again");
    let Broken::Node { error, .. } = failure.broken() else { panic!("{failure}") };
    assert!(error.contains("the node stopped because a turn panicked: the ledger is missing"), "{error}");
}

#[test]
fn a_thread_that_calls_a_simulated_node_is_reported_by_name() {
    let failure = failure(seeds(1), |sim| {
        buggy(sim, Bug::Thread);
        sim.only_delivery();
    });
    let text = failure.to_string();
    assert!(matches!(failure.broken(), Broken::World { .. }) && text.contains("mine"), "{text}");
}

#[test]
fn workload_that_never_finishes_is_reported() {
    let echo = failure(seeds(1), |sim| {
        buggy(sim, Bug::Echo);
        sim.lasting(Duration::from_secs(1));
        sim.settling(Duration::from_secs(1));
        sim.only_delivery();
    });
    let Broken::Unsettled { missing, .. } = echo.broken() else { panic!("{echo}") };
    assert!(missing.iter().any(|line| line.contains("never got")), "{echo}");
    let workload = failure(seeds(1), |sim| {
        buggy(sim, Bug::None);
        sim.workload(async |_run| std::future::pending().await);
        sim.only_delivery();
    });
    let Broken::Unsettled { missing, .. } = workload.broken() else { panic!("{workload}") };
    assert_eq!(*missing, ["part 2 of the workload still runs"], "{workload}");
}

#[test]
fn a_test_without_invariants_fails() {
    let failure = failure(seeds(2), |sim| drop(buggy(sim, Bug::None)));
    assert!(failure.to_string().starts_with("this test has no invariant: add `sim.always`"), "{failure}");
}

#[test]
fn a_test_without_nodes_and_a_panicking_scenario_fail() {
    let none = failure(seeds(2), |_| {});
    assert_eq!(none.to_string(), "this test has no nodes: call `sim.nodes(3, |_| ..)`");
    let early = failure(seeds(2), |sim| sim.always("all is well", || true));
    assert!(early.to_string().starts_with("`nodes` comes first"), "{early}");
}

#[test]
fn a_condition_that_never_held_is_reported() {
    let failure = failure(seeds(3), |sim| {
        let run = buggy(sim, Bug::None);
        sim.sometimes("a node is down", move || run.down() > 0);
        sim.sometimes("time passes", || true);
    });
    let text = failure.to_string();
    assert!(text.starts_with("3 seeds never reached this: a node is down; run more seeds"), "{text}");
}

#[test]
fn violated_invariant_is_reported_with_its_message() {
    let always = failure(seeds(3), |sim| {
        buggy(sim, Bug::None);
        let heard = sim.observe(|buggy: &Buggy| buggy.heard);
        sim.always("no node gets an event", move || match heard.values().into_values().max() {
            Some(most) if most > 0 => Err(format!("a node got {most}")),
            _ => Ok(()),
        });
    });
    assert!(matches!(always.broken(), Broken::Always { .. }), "{always}");
    let text = always.to_string();
    assert!(text.contains("always \"no node gets an event\" does not hold: a node got 1"), "{text}");
    assert!(text.contains("none are needed") && text.contains("n1 has "), "{text}");
    let error = failure(seeds(1), |sim| {
        buggy(sim, Bug::None);
        sim.workload(async |_run| Err(devts::Error::msg("the workload gave up")));
        sim.only_delivery();
    });
    assert!(error.to_string().contains("the workload failed: the workload gave up"), "{error}");
}

/// Only runs in the child process that the next test starts.
#[test]
fn passes_in_a_child_process() {
    if child::is_child() {
        seeds(2).check(|sim: &mut Sim<Buggy>| {
            buggy(sim, Bug::None);
            sim.only_delivery();
        });
    }
}

#[test]
fn an_invalid_seed_is_reported() {
    let (passed, text) = child::run("sim::mistakes::passes_in_a_child_process", ("DEVTS_SEED", "x7"));
    assert!(
        !passed && text.contains("DEVTS_SEED is \"x7\", which is not a number: DEVTS_SEED=77 runs seed 77"),
        "{text}"
    );
    let (passed, text) = child::run("sim::mistakes::passes_in_a_child_process", ("DEVTS_SEED", "7"));
    assert!(passed, "{text}");
}

/// The workload's last step happens after the last turn of any node.
#[test]
fn invariant_violated_by_the_last_step_of_a_workload_is_detected() {
    let failure = failure(seeds(1), |sim| {
        buggy(sim, Bug::None);
        let total = Shared::new(0);
        sim.workload({
            let total = total.clone();
            async move |run: Run<Buggy>| {
                wait_while(run.cluster().world(), Duration::from_secs(1), || !run.is_over()).await;
                total.set(1);
                Ok(())
            }
        });
        sim.always("nothing is lost", move || total.get() == 0);
    });
    assert!(failure.to_string().contains("nothing is lost"), "{failure}");
}

#[test]
fn panic_while_constructing_a_node_fails_the_cluster() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 2, |place| {
        assert!(place.node() == 0, "the log of n2 is unreadable");
        devts::join(place.seeds(), Buggy { bug: Bug::None, heard: 0 })
    });
    let missing = world.block_on(cluster.form(Duration::from_secs(5))).unwrap().unwrap_err();
    assert_eq!(missing, ["n2 has stopped by itself"]);
    let Some((_, Broken::Panicked { text })) = cluster.broken() else { panic!("{:?}", cluster.broken()) };
    assert_eq!(text, "the log of n2 is unreadable");
}

#[test]
fn faults_affect_only_the_named_machine() {
    let world = World::new(1);
    let client = world.machine("client");
    let cluster =
        SimCluster::new(&world, 2, |place| devts::join(place.seeds(), Buggy { bug: Bug::None, heard: 0 }));
    world.block_on(cluster.form(Duration::from_secs(5))).unwrap().unwrap();
    cluster.apply(&Fault::kill(client.id())).unwrap();
    assert_eq!(cluster.running().len(), 2);
    let first = cluster.machine(0).expect("the machine exists");
    cluster.apply(&Fault::kill(first.id())).unwrap();
    assert!(cluster.node(0).is_none() && cluster.node(1).is_some() && !first.is_up());
    cluster.start(0).unwrap();
    world.block_on(world.sleep(Duration::from_secs(5))).unwrap();
    assert_eq!((cluster.running().len(), cluster.broken()), (2, None));
}
