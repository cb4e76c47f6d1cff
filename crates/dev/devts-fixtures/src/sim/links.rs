//! Faults that set the latency of links without jitter, and their rate in bytes per second.

use devts::sim::{Fault, Nodes};
use std::time::Duration;

/// Slows down both directions between the two sides.
pub fn slow_link(a: impl Into<Nodes>, b: impl Into<Nodes>, latency: Duration, rate: Option<u64>) -> Fault {
    Fault::Slow { from: a.into(), to: b.into(), both: true, latency, jitter: Duration::ZERO, rate }
}

/// Slows down only the direction from `from` to `to`.
pub fn slow_one_way(
    from: impl Into<Nodes>,
    to: impl Into<Nodes>,
    latency: Duration,
    rate: Option<u64>,
) -> Fault {
    Fault::Slow { from: from.into(), to: to.into(), both: false, latency, jitter: Duration::ZERO, rate }
}
