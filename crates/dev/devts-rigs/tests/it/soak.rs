//! Runs a few seeds of the randomized cluster test. The `soak` rig runs any number of them.

#![allow(clippy::print_stdout, reason = "the test prints the speed of its runs")]

use devts_rigs::soak::{self, Size};

/// Runs two random seeds, each twice.
fn smoke(with_state: bool) {
    let _exclusive = crate::exclusive();
    match soak::run(devts::sim::seeds(2).twice(2), Size::SMOKE, with_state) {
        Ok(summary) => println!("{summary}"),
        Err(failure) => panic!("{failure}"),
    }
}

#[test]
#[ignore = "slow"]
fn random_runs_with_stateful_nodes_uphold_all_guarantees() {
    smoke(true);
}

#[test]
#[ignore = "slow"]
fn random_runs_with_stateless_nodes_uphold_all_guarantees() {
    smoke(false);
}
