//! Tests handlers that send messages to their own node.

use crate::common::{ArcRuntime, Count, stop, until};
use devts::closures::{Cx, State};
use devts::{Context, Event, Node};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

on_every_runtime!(
    #[ignore = "slow"]
    concurrent_turns_get_an_error_instead_of_waiting_for_capacity,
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

async fn concurrent_turns_get_an_error_instead_of_waiting_for_capacity(runtime: ArcRuntime) {
    let refused = Arc::new(AtomicUsize::new(0));
    let app = devts::closures::app("more")
        .state(refused.clone())
        .on(async |refused: State<Arc<AtomicUsize>>, More(body): More, cx: Cx| {
            // The number of messages doubles until the buffer is full and refuses them.
            for _ in 0..if refused.load(SeqCst) < 100 { 2 } else { 0 } {
                let more = cx.send(cx.id(), More(body.clone())).await;
                refused.fetch_add(usize::from(more.is_err()), SeqCst);
            }
        })
        .on(async |_: State<Arc<AtomicUsize>>, _: Count, _: Cx| 1u64)
        .concurrent(1)
        .join(())
        .runtime(runtime.clone())
        .await
        .unwrap();
    app.send(app.id(), More(vec![0; 64 << 10])).await.unwrap();
    until(&runtime, async || refused.load(SeqCst) >= 100).await;
    let count = app.request(app.id(), Count).timeout(Duration::from_secs(60)); // queued last
    assert_eq!(count.await, Ok(1));
    app.stop().await.unwrap();
}
