//! Model-checks that views converge and stay correct in every interleaving. Also checks that the model
//! detects deliberate bugs in the rules.
#![allow(clippy::print_stdout, reason = "prints the number of states")]

use crate::node::Bug;
use crate::world::{Faults, Granularity, Step, World};
use stateright::{Checker, HasDiscoveries, Model, Property};
use std::time::Instant;

/// The number of ticks after the last fault within which views must converge (10 s).
const CORRECT_AFTER: u8 = 20;
/// The number of additional ticks for which views must stay correct. No rule waits longer than this.
const CHECKED_FOR: u8 = 6;
/// The maximum number of view changes within one tick. Reaching it is treated as a livelock.
const MAX_CHANGES: u8 = 24;

const ALL: Granularity = Granularity { frames: true, abrupt: true, refusals: true, late: true };
const ROUNDS: Granularity = Granularity { frames: false, abrupt: false, refusals: false, late: false };
const LATE_ROUNDS: Granularity = Granularity { late: true, ..ROUNDS };
const ABRUPT_ROUNDS: Granularity = Granularity { abrupt: true, ..ROUNDS };

struct Cluster {
    nodes: usize,
    faults: Faults,
    granularity: Granularity,
    bug: Option<Bug>,
}

impl Model for Cluster {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(self.nodes, self.faults, CORRECT_AFTER + CHECKED_FOR, self.granularity, self.bug)]
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        world.steps(steps);
    }

    fn next_state(&self, world: &World, step: Step) -> Option<World> {
        Some(world.take(step))
    }

    fn properties(&self) -> Vec<Property<Cluster>> {
        vec![
            Property::always("views become correct", |_, world: &World| {
                world.quiet() < CORRECT_AFTER || world.is_correct()
            }),
            Property::always("views do not change endlessly", |_, world: &World| {
                world.changes() < MAX_CHANGES
            }),
            Property::always("no reachable member is removed", |_, world: &World| {
                world.was_partitioned() || !world.is_member_missing()
            }),
        ]
    }
}

fn faults(crashes: u8, restarts: u8, cuts: u8, heals: u8) -> Faults {
    Faults { crashes, restarts, cuts, heals }
}

/// Runs the model checker, and returns the first violated property together with its counterexample.
fn violation(cluster: Cluster) -> Option<String> {
    let nodes = cluster.nodes;
    let faults = cluster.faults;
    let granularity = cluster.granularity;
    let begun = Instant::now();
    let checker = cluster.checker().threads(2).finish_when(HasDiscoveries::AnyFailures).spawn_dfs().join();
    let states = checker.unique_state_count();
    let steps = checker.state_count();
    println!(
        "{nodes} nodes, {faults:?}, {granularity:?}: {states} states, {steps} steps, {:?}",
        begun.elapsed()
    );
    let (name, path) = checker.discoveries().into_iter().next()?;
    Some(format!("property violated: {name}; counterexample: {:?}", path.into_actions()))
}

fn assert_holds(nodes: usize, faults: Faults, granularity: Granularity) {
    assert_eq!(violation(Cluster { nodes, faults, granularity, bug: None }), None);
}

fn assert_detected(bug: Bug, nodes: usize, faults: Faults, granularity: Granularity) {
    let violation = violation(Cluster { nodes, faults, granularity, bug: Some(bug) });
    println!("{bug:?}: {}", violation.expect("the model checker must find this bug"));
}

// ---- the rules ----

#[test]
fn three_nodes_converge_after_crash_and_restart() {
    assert_holds(3, faults(1, 1, 0, 0), ALL);
}

#[test]
fn three_nodes_converge_after_link_failure() {
    assert_holds(3, faults(0, 0, 1, 0), ALL);
}

#[test]
#[ignore = "slow"]
fn three_nodes_converge_after_several_faults() {
    assert_holds(3, faults(0, 0, 2, 1), ROUNDS);
    assert_holds(3, faults(1, 1, 1, 0), ROUNDS);
    assert_holds(3, faults(0, 0, 1, 1), LATE_ROUNDS);
}

#[test]
fn four_nodes_converge_after_crash() {
    assert_holds(4, faults(1, 0, 0, 0), ALL);
}

#[test]
fn four_nodes_converge_after_restart_or_link_repair() {
    assert_holds(4, faults(1, 1, 0, 0), ROUNDS);
    assert_holds(4, faults(0, 0, 1, 1), ROUNDS);
}

/// Configurations that take minutes to explore.
mod nightly {
    use super::*;

    #[test]
    #[ignore = "slow; runs nightly"]
    fn three_nodes_converge_after_link_repair_in_every_interleaving() {
        assert_holds(3, faults(0, 0, 1, 1), ALL);
    }

    #[test]
    #[ignore = "slow; runs nightly"]
    fn three_nodes_converge_after_many_faults() {
        assert_holds(3, faults(1, 1, 1, 1), LATE_ROUNDS);
        assert_holds(3, faults(0, 0, 2, 2), LATE_ROUNDS);
        assert_holds(3, faults(1, 1, 1, 0), ABRUPT_ROUNDS);
        assert_holds(3, faults(0, 0, 2, 1), ABRUPT_ROUNDS);
    }

    #[test]
    #[ignore = "slow; runs nightly"]
    fn four_nodes_converge_after_many_faults() {
        assert_holds(4, faults(1, 1, 0, 0), ABRUPT_ROUNDS);
        assert_holds(4, faults(0, 0, 1, 1), LATE_ROUNDS);
        assert_holds(4, faults(1, 1, 1, 1), ROUNDS);
        assert_holds(4, faults(0, 0, 2, 2), ROUNDS);
    }
}

// ---- the model detects deliberate bugs ----

#[test]
fn model_detects_missing_removal_rule() {
    assert_detected(Bug::OnlyMostLost, 3, faults(1, 0, 1, 0), ROUNDS);
}

#[test]
fn model_detects_removal_of_reachable_member() {
    assert_detected(Bug::WitnessesIgnored, 3, faults(0, 0, 1, 0), ROUNDS);
}

#[test]
fn model_detects_missing_readmission() {
    assert_detected(Bug::NoReturn, 3, faults(0, 0, 2, 1), ROUNDS);
}

#[test]
fn model_detects_missing_corrections() {
    assert_detected(Bug::NoCorrection, 3, faults(1, 1, 1, 0), ROUNDS);
}

/// Without a refutation, a member that one node has removed would never be readmitted there, even though
/// other nodes still hear from it.
#[test]
fn model_detects_missing_refutations() {
    assert_detected(Bug::NoRefutation, 3, faults(1, 1, 1, 0), ROUNDS);
}
