//! Tests handlers that send messages to their own node.

use crate::common::{ArcRuntime, Count, stop, until};
use devts::{Context, Event, Node};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

on_every_runtime!(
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

