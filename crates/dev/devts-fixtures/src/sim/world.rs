//! Runs a test in a simulated world, and limits its virtual time.

use devts::Result;
use devts::sim::World;
use futures_util::future::{Either, select};
use std::pin::pin;
use std::time::Duration;

/// Runs a test in a new world without machines, and fails it if the world gets stuck.
#[track_caller]
pub fn with_world<T>(seed: u64, test: impl AsyncFnOnce(&World) -> T) -> T {
    let world = World::new(seed);
    match world.block_on(test(&world)) {
        Ok(output) => output,
        Err(stuck) => panic!("random seed {seed}: {stuck:?}"),
    }
}

/// Like [`with_world`], but an error also fails the test.
#[track_caller]
pub fn try_with_world<T>(seed: u64, test: impl AsyncFnOnce(&World) -> Result<T>) -> T {
    match with_world(seed, test) {
        Ok(output) => output,
        Err(error) => panic!("random seed {seed}: {error:?}"),
    }
}

/// Checks `holds` at this interval until it is false.
pub async fn wait_while(world: &World, interval: Duration, mut holds: impl FnMut() -> bool) {
    while holds() {
        world.sleep(interval).await;
    }
}

/// Drops `work` and returns `None` unless it completes within `limit`.
pub async fn timeout<T>(world: &World, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    match select(pin!(work), world.sleep(limit)).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}

/// Fails the test unless `work` completes within `limit`.
pub async fn finish_within<T>(world: &World, limit: Duration, work: impl Future<Output = T>) -> T {
    let output = timeout(world, limit, work).await;
    output.unwrap_or_else(|| panic!("the test did not finish in {limit:?} of virtual time"))
}
