//! Runs a few seeds of the randomized cluster test. The `soak` example runs any number of them.

#![allow(clippy::print_stdout, reason = "how fast the runs were")]

use devts_scenarios::soak::{self, Size};

/// Runs two random seeds, each twice.
fn smoke(with_state: bool) {
    match soak::run(devts::sim::seeds(2).twice(2), Size::SMOKE, with_state) {
        Ok(summary) => println!("{summary}"),
        Err(failure) => panic!("{failure}"),
    }
}

#[test]
fn random_runs_with_a_state_keep_all_promises() {
    smoke(true);
}

#[test]
fn random_runs_without_a_state_keep_all_promises() {
    smoke(false);
}
