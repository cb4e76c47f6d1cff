//! Runs randomized tests that do not use the simulator with a range of random seeds.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// Runs a test once per random seed, and returns the number of seeds.
///
/// The default is one seed, or 20 if `DEVTS_ALL_SEEDS` is set. `DEVTS_SIM_RUNS` sets their number, and
/// `DEVTS_SEED` selects a single one. A failure prints the command that reproduces it.
pub fn from_seeds(command: &str, mut run: impl FnMut(u64)) -> u64 {
    let default = if std::env::var_os("DEVTS_ALL_SEEDS").is_some() { 20 } else { 1 };
    let seeds = match number("DEVTS_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("DEVTS_SIM_RUNS").unwrap_or(default),
    };
    for seed in seeds.clone() {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| run(seed))) {
            eprintln!("replay: DEVTS_SEED={seed} {command} -- --include-ignored");
            resume_unwind(panic);
        }
    }
    seeds.end - seeds.start
}

#[expect(clippy::disallowed_methods, reason = "the variable configures a test, not a node")]
fn number(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    Some(value.parse().unwrap_or_else(|_| panic!("{name} is {value:?}, which is not a number")))
}
