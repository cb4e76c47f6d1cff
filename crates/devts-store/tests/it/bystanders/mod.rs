//! One caller's excess costs only that caller.
//!
//! Each random seed draws a [plan](plan) with a cluster, an ordinary [workload] and one [culprit](culprits).
//! The plan is [simulated](simulation) with and without the culprit, and the [oracles] compare the two runs.

mod culprits;
mod instance;
mod oracles;
mod plan;
mod shop;
mod simulation;
mod workload;

use crate::from_seeds::from_seeds;
use plan::{Kind, Plan};

fn search(kind: Kind) {
    from_seeds("cargo test -p devts-store --test it bystanders::", |seed| {
        let plan = Plan::draw(kind, seed);
        let without = simulation::run(&plan, None);
        let with = simulation::run(&plan, Some(&plan.culprit));
        let violations = oracles::violations(&plan, &without, &with);
        assert!(violations.is_empty(), "{plan}\n{}", violations.join("\n"));
    });
}

#[test]
#[ignore = "slow"]
fn flood_of_requests_spares_other_instances() {
    search(Kind::RequestFlood);
}

#[test]
#[ignore = "slow"]
fn flood_of_commands_spares_other_instances() {
    search(Kind::CommandFlood);
}

#[test]
#[ignore = "slow"]
fn flood_of_reads_spares_other_instances() {
    search(Kind::ReadFlood);
}

#[test]
#[ignore = "slow"]
fn import_by_requests_spares_other_instances() {
    search(Kind::RequestImport);
}

#[test]
#[ignore = "slow"]
fn import_by_commands_spares_other_instances() {
    search(Kind::CommandImport);
}

#[test]
#[ignore = "slow"]
fn dropped_long_polls_spare_other_calls() {
    search(Kind::DroppedPolls);
}

#[test]
#[ignore = "slow"]
fn dropped_store_calls_spare_other_calls() {
    search(Kind::DroppedStoreCalls);
}

#[test]
#[ignore = "slow"]
fn stragglers_of_quorum_writes_spare_other_calls() {
    search(Kind::QuorumWrites);
}

#[test]
#[ignore = "slow"]
fn paused_readers_spare_other_calls_and_channels() {
    search(Kind::PausedReaders);
}

#[test]
#[ignore = "slow"]
fn idle_waiters_spare_other_calls() {
    search(Kind::IdleWaiters);
}
