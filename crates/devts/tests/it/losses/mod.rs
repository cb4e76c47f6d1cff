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

use crate::from_seeds::from_seeds;
use plan::Plan;

#[test]
#[ignore = "slow"]
fn every_event_is_handled_or_reported_as_missing() {
    let mut counts = oracles::Counts::default();
    let command = "cargo test -p devts --test it losses::every_event";
    let seeds = from_seeds(command, |seed| counts.add(&simulation::run(&Plan::draw(seed))));
    eprintln!("{seeds} random seeds: {counts:?}");
}
