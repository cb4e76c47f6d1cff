//! Runs the runtime conformance suite against the simulator, and checks that use from other threads is
//! rejected.

use devts_rt::{BoxFuture, Runtime};
use devts_sim::{Stuck, World};
use std::sync::Arc;

/// A world, and one of its machines as a runtime.
struct Simulated(World, Arc<dyn Runtime>);

fn simulated(seed: u64) -> Simulated {
    let world = World::new(seed);
    let runtime = Arc::new(world.machine("n1"));
    Simulated(world, runtime)
}

thread_local! {
    static WORLD: std::cell::RefCell<Option<World>> = const { std::cell::RefCell::new(None) };
}

fn runtime(seed: u64) -> Arc<dyn Runtime> {
    let Simulated(world, runtime) = simulated(seed);
    WORLD.set(Some(world));
    runtime
}

fn block_on(future: BoxFuture<()>) {
    let world = WORLD.take().expect("`runtime` is called before `block_on`");
    world.block_on(future).unwrap_or_else(|stuck| panic!("{stuck}"));
}

mod seed_one {
    devts_rt::conformance_tests!(one thread, super::runtime(1), super::block_on);
}

mod seed_two {
    devts_rt::conformance_tests!(one thread, super::runtime(2), super::block_on);
}

/// The simulator is single-threaded, so conformance checks that use other threads must fail.
#[test]
fn checks_from_another_thread_fail_with_an_error() {
    let with_threads = devts_rt::conformance::CHECKS.iter().filter(|check| check.threads);
    for check in with_threads.filter(|check| check.name.ends_with("plain_thread")) {
        let Simulated(world, runtime) = simulated(3);
        let stuck = world.block_on(async { check.run(runtime).await });
        assert!(matches!(stuck, Err(Stuck::Foreign { .. })), "{}: {stuck:?}", check.name);
    }
}
