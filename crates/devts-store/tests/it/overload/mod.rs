//! A store that gets more calls than it can serve refuses only the excess, whatever their kind.

pub(crate) mod disk_machine;
mod fairness;
mod map;
mod memory;
mod random;
pub(crate) mod remote;

use devts::Cluster;
use devts::sim::World;
use devts_fixtures::load::{Outcome, offer};
use devts_fixtures::{SECOND, logs};
use devts_store::status;

/// Offers `factor` times the calls per second of `capacity` for 30 s, and then a light load.
async fn assert_survives_rush(
    world: &World,
    capacity: u32,
    factor: u32,
    call: impl AsyncFn(usize) -> Outcome,
) {
    logs::capture();
    let calls = offer(world, &[(factor * capacity, 30), (capacity / 10, 17)], call).await;
    let served = calls.served_in(0..30);
    let [busy, unknown, other] =
        [Outcome::Busy, Outcome::Unknown, Outcome::OtherError].map(|outcome| calls.count(outcome));
    let summary =
        format!("at {factor} times: {served} served, {busy} busy, {unknown} unknown, {other} other");
    assert!(served >= 30 * capacity as usize * 8 / 10, "{summary}");
    assert!(busy > 0 && unknown < calls.0.len() / 100 && other == 0, "{summary}");
    for call in &calls.0 {
        let time = call.during.end - call.during.start;
        assert!(call.outcome != Outcome::Busy || time >= SECOND / 100, "{call:?} had no pause");
    }
    assert!(calls.slowest_from(45) < 2 * SECOND, "{summary}");
    assert!(logs::count("the store is overloaded") > 0, "{summary}");
}

/// Asserts that all replicas report their status, and that of `node` names an overload.
async fn assert_reports_overload(node: &Cluster) {
    for (id, status) in status(node).await {
        let problem = status.unwrap().availability.unwrap().problem.unwrap_or_default();
        assert!(id != node.id() || problem.contains("overloaded"), "{problem}");
    }
}
