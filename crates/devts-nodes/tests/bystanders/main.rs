//! One caller's excess costs only that caller, a sick instance costs only its own share, and an ordinary day
//! raises no alarm.
//!
//! The search crosses two lists: the [ways] of calling devts, and the [kinds] of culprits. Each run makes
//! calls in all ways, so a new entry in one list meets all entries of the other. A pair that gets weaker
//! [terms] than the rest needs a row with a reason in the table of [exceptions].
//!
//! Each random seed draws a [plan] with a cluster, an ordinary [workload] and one culprit, which is a
//! [caller](culprits) or a [trouble] of the hosts. The plan is [simulated](simulation) with and without the
//! culprit. The [oracles] compare the calls of the runs, and [alarms] judges their probes, duties and
//! warnings.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

mod alarms;
mod balancer;
mod board;
mod calls;
mod culprits;
mod draws;
mod duties;
mod episodes;
mod exceptions;
mod figures;
mod hardware;
mod instance;
mod kinds;
mod oracles;
mod plan;
mod service;
mod shop;
mod simulation;
mod store;
mod store_core;
mod terms;
mod trouble;
mod watchers;
mod ways;
mod web;
mod workload;

use devts_fixtures::from_seeds;
use kinds::Kind;
use plan::Plan;

fn search(kind: Kind) {
    from_seeds("cargo test -p devts-nodes --test bystanders", |seed| {
        let plan = Plan::draw(kind, seed);
        let violations = oracles::violations(&plan, &simulation::Runs::of(&plan));
        assert!(violations.is_empty(), "{plan}\n{}", violations.join("\n"));
    });
}
