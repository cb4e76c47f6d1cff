//! Tests that CPU-bound handlers yield on a single-threaded runtime, where the driver and its heartbeats
//! share their thread. Runs in virtual time, which each handler advances.

use devts::rt::{BoxFuture, Runtime, Transport};
use devts::{Event, Node};
use devts_fixtures::{forward, with_world};
use devts_sim::Machine;
use futures_util::future::select;
use serde::{Deserialize, Serialize};
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

/// A runtime wrapper that simulates CPU time by advancing the clock.
#[derive(Clone, Debug)]
struct Busy {
    machine: Machine,
    /// The total simulated CPU time, in milliseconds.
    worked: Arc<AtomicU64>,
    /// The longest time that a task ran without yielding, in milliseconds.
    longest: Arc<AtomicU64>,
}

impl Runtime for Busy {
    forward!(machine: sleep, wall, blocking, fill_random, transport);

    fn name(&self) -> &'static str {
        "busy"
    }
    fn spawn(&self, mut future: BoxFuture<()>) {
        let Busy { worked, longest, .. } = self.clone();
        self.machine.spawn(Box::pin(poll_fn(move |cx| {
            let before = worked.load(SeqCst);
            let polled = future.as_mut().poll(cx);
            longest.fetch_max(worked.load(SeqCst) - before, SeqCst);
            polled
        })));
    }
    fn now(&self) -> Duration {
        self.machine.now() + Duration::from_millis(self.worked.load(SeqCst))
    }
}

/// An event whose handler uses the given number of milliseconds of CPU time.
#[derive(Serialize, Deserialize, Event)]
#[event("test.work")]
struct Work(u32, Vec<u8>);

struct Worker(Busy);

#[devts::node("busy")]
impl Node for Worker {
    #[on]
    fn work(&mut self, Work(time, _): Work) {
        self.0.worked.fetch_add(time.into(), SeqCst);
    }
}

struct Emitter;

#[devts::node("emitter")]
impl Node for Emitter {}

/// Handles one event per entry of `times`, and returns the longest time without a yield, in milliseconds.
fn longest_wait(times: &[u32], to_itself: bool) -> u64 {
    with_world(1, async |world| {
        let machine = world.machine("n1");
        let busy = Busy { machine: machine.clone(), worked: Arc::default(), longest: Arc::default() };
        let node = devts::join((), Worker(busy.clone())).runtime(busy.clone()).await.unwrap();
        let emitter = devts::join(node.address(), Emitter).must_join().runtime(machine);
        let emitter = emitter.await.unwrap();
        for time in times {
            match to_itself {
                true => node.emit(Work(*time, vec![0; 10])).include_self().await.unwrap(),
                false => emitter.emit(Work(*time, vec![0; 300])).await.unwrap(),
            }
        }
        while busy.worked.load(SeqCst) < u64::from(times.iter().sum::<u32>()) {
            world.sleep(Duration::from_millis(1)).await;
        }
        busy.longest.load(SeqCst)
    })
}

/// The clock advances, but no timer fires.
#[test]
fn driver_detects_slow_turns_even_if_its_timer_never_fires() {
    with_world(1, async |world| {
        let machine = world.machine("n1");
        let busy = Busy { machine, worked: Arc::default(), longest: Arc::default() };
        let node = devts::join((), Emitter).runtime(busy.clone()).await.unwrap();
        let turn = async { node.call(|_, _| Box::pin(pending::<()>())).await };
        let checks = async {
            let end = world.now() + Duration::from_millis(500);
            while node.counted().slow_turns == 0 {
                assert!(world.now() < end, "the slow turn is not noticed");
                busy.worked.fetch_add(100, SeqCst);
                node.emit(Work(0, Vec::new())).await.unwrap();
                world.sleep(Duration::from_millis(1)).await;
            }
        };
        select(pin!(turn), pin!(checks)).await;
    });
}

#[test]
fn dispatch_yields_during_a_long_batch_of_events() {
    for to_itself in [false, true] {
        let waited = longest_wait(&[1; 900], to_itself);
        assert!(waited <= 2, "{waited} ms, to itself: {to_itself}");
    }
}

#[test]
fn dispatch_yields_after_each_slow_handler() {
    assert_eq!(longest_wait(&[100; 9], false), 100);
}
