//! Benchmarks of clusters under stress: [`overload`] and [`slow_nodes`].
//!
//! This process paces the calls and acts as the load balancer, and each [`member`] is a process that makes
//! them. Engines, disks and links are slow because they sleep. As long as the members get the CPU time that
//! they need, the build profile therefore matters little, and a few clusters can run side by side.

mod calls;
mod cluster;
pub(crate) mod member;
pub(crate) mod overload;
mod protocol;
mod rush;
pub(crate) mod slow_nodes;

use crate::Result;
use std::hash::{BuildHasher, RandomState};
use std::thread;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Runs each scenario on a thread of its own, and returns the results in order.
fn side_by_side<S: Sync, T: Send>(scenarios: &[S], run: impl Fn(&S) -> Result<T> + Sync) -> Result<Vec<T>> {
    thread::scope(|scope| {
        let threads = Vec::from_iter(scenarios.iter().map(|scenario| scope.spawn(|| run(scenario))));
        threads.into_iter().map(|thread| thread.join().map_err(|_| "a scenario has panicked")?).collect()
    })
}

fn random_below(limit: u64) -> u64 {
    RandomState::new().hash_one(()) % limit
}

/// Formats the time until an event that may not have happened.
fn seconds_or_never(time: Option<Duration>) -> String {
    time.map_or("never".into(), |time| format!("{:.0}", time.as_secs_f64()))
}
