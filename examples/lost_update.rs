//! `lost_update`: a simulation test that finds a bug. A replicated store acknowledges writes before they are
//! replicated. The test simulates clusters until a write is lost, and then prints a minimal set of faults
//! that triggers the loss, along with a command to replay the run.
//!
//! The fixed store passes with the same random seeds. The example exits with 0 if only the buggy store fails.
//!
//! ```sh
//! cargo run --example lost_update
//! ```

#[path = "lost_update/store.rs"]
mod store;

use devts::sim::{Failure, Summary, seeds};
use devts_examples::say;
use std::process::ExitCode;
use store::{BuggyStore, FixedStore, SEEDS, writes_are_kept};

fn main() -> ExitCode {
    devts_examples::announce_simulator();
    say(
        "A store of three nodes acknowledges a write as soon as one node has it. Each random seed simulates a cluster with a",
    );
    say(format_args!(
        "minute of partitions and a crash. The test stops at the first lost write, or after {SEEDS} seeds:\n"
    ));
    let buggy_passed = show(seeds(SEEDS).run(writes_are_kept::<BuggyStore>));
    say("\nThe fixed store acknowledges a write once two nodes have it. With the same random seeds:\n");
    let fixed_passed = show(seeds(SEEDS).run(writes_are_kept::<FixedStore>));
    if fixed_passed && !buggy_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints the result and returns whether the test passed.
fn show(result: Result<Summary, Box<Failure>>) -> bool {
    match &result {
        Ok(summary) => say(format_args!("no write was lost in {summary}")),
        Err(failure) => say(failure),
    }
    result.is_ok()
}
