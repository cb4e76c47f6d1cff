//! Tests handlers that send messages to their own node.

use crate::common::{ArcRuntime, Count, stop, until};
use devts::{Context, Event, Node};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

on_every_runtime!(
    #[ignore = "slow"]
    handlers_get_an_error_instead_of_waiting_for_capacity,
    ; not in a simulation:
    node_that_keeps_sending_to_itself_does_not_starve_other_tasks: "virtual time does not pass while a task is always ready",
    timer_with_zero_interval_does_not_block_shutdown: "virtual time does not pass while a task is always ready",
);

#[derive(Serialize, Deserialize, Event)]
#[event("test.step")]
struct Step(u8);

struct Stepping {
    steps: u64,
}

#[devts::node("stepping")]
impl Node for Stepping {
    #[on]
    fn step(&mut self, Step(number): Step, cx: &mut Context<Self>) -> devts::Result {
        self.steps += 1;
        Ok(cx.send(cx.id(), Step(number))?)
    }

    #[snapshot]
    fn snapshot(&self) -> u64 {
        self.steps
    }

    #[restore]
    fn restore(&mut self, steps: u64) {
        self.steps = steps;
    }
}

async fn node_that_keeps_sending_to_itself_does_not_starve_other_tasks(runtime: ArcRuntime) {
    let stepping = devts::join((), Stepping { steps: 0 }).runtime(runtime.clone()).await.unwrap();
    stepping.send(stepping.id(), Step(0)).await.unwrap();
    runtime.sleep(Duration::from_millis(20)).await;
    // The busy node must also serve snapshot requests.
    let seed = stepping.address();
    let late = devts::join(seed, Stepping { steps: 0 }).runtime(runtime.clone()).must_join().await.unwrap();
    assert!(late.with(|node, _| node.steps).await.unwrap() > 0);
    stop([late, stepping]).await;
}

async fn timer_with_zero_interval_does_not_block_shutdown(runtime: ArcRuntime) {
    let stepping = devts::join((), Stepping { steps: 0 }).runtime(runtime.clone()).await.unwrap();
    let begun = stepping.with(|_, cx| cx.every(Duration::ZERO, |node, _| node.steps += 1)).await;
    begun.unwrap();
    until(&runtime, async || stepping.with(|node, _| node.steps).await.unwrap() > 10).await;
    let other = devts::join(stepping.address(), Stepping { steps: 0 }).runtime(runtime.clone()).must_join();
    let other = other.await.unwrap();
    stepping.emit(More(vec![0; 1000])).await.unwrap(); // `stop` waits for the acknowledgement
    stop([stepping, other]).await;
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.more")]
struct More(Vec<u8>);

/// Doubles the number of its messages, until the buffer is full and has refused a hundred.
struct Doubling {
    refused: Arc<AtomicUsize>,
}

#[devts::node("doubling")]
impl Node for Doubling {
    #[on]
    fn more(&mut self, More(body): More, cx: &mut Context<Self>) {
        for _ in 0..if self.refused.load(SeqCst) < 100 { 2 } else { 0 } {
            let more = cx.send(cx.id(), More(body.clone()));
            self.refused.fetch_add(usize::from(more.is_err()), SeqCst);
        }
    }

    #[on]
    fn count(&mut self, _: Count) -> u64 {
        1
    }
}

async fn handlers_get_an_error_instead_of_waiting_for_capacity(runtime: ArcRuntime) {
    let refused = Arc::new(AtomicUsize::new(0));
    let node = devts::join((), Doubling { refused: refused.clone() }).runtime(runtime.clone()).await.unwrap();
    node.send(node.id(), More(vec![0; 64 << 10])).await.unwrap();
    until(&runtime, async || refused.load(SeqCst) >= 100).await;
    let count = node.request(node.id(), Count).timeout(Duration::from_secs(60)); // queued last
    assert_eq!(count.await, Ok(1));
    node.stop().await.unwrap();
}
