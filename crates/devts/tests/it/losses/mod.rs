//! Every event is either handled or reported as missing.
//!
//! Each random seed draws a [plan] for a cluster of users' [nodes], with absences beyond `forget_after`,
//! empty replacements, old disks that return, partitions, and nodes that step aside. The [simulation] plays
//! it on [hosts], and keeps the [records] that the [oracles] judge whenever the cluster has come to rest. The
//! [scenarios] are plans for the losses that this search has found.

mod hosts;
mod nodes;
mod oracles;
mod plan;
mod records;
mod scenarios;
mod simulation;

use plan::Plan;
use std::ops::Range;

fn seeds() -> Range<u64> {
    let number = |name| std::env::var(name).ok().map(|value| value.parse::<u64>().expect("a number"));
    match number("DEVTS_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("DEVTS_SIM_RUNS").unwrap_or(50),
    }
}

#[test]
#[ignore = "slow"]
fn every_event_is_handled_or_reported_as_missing() {
    let mut counts = oracles::Counts::default();
    for seed in seeds() {
        eprintln!(
            "replay: DEVTS_SEED={seed} cargo test -p devts --test it losses::every -- --include-ignored"
        );
        counts.add(&simulation::run(&Plan::draw(seed)));
    }
    eprintln!("{counts:?}");
}
