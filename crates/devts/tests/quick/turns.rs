//! Tests turns: `with` and `call`, periodic turns, blocking work and panics.

use crate::common::{
    ArcRuntime, Count, Fail, Ledger, Note, ledger, ledgers, stop, until, until_left_is_reported,
};
use devts::errors::{RequestError, StopError, TurnError};
use devts::operations::Task;
use devts::settings::OnPanic;
use devts::{Context, Node};
use devts_sim::World;
use futures_util::FutureExt;
use futures_util::future::join;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

on_every_runtime!(
    with_and_call_can_emit_send_and_request,
    periodic_turns_run_until_they_are_cancelled,
    a_panic_in_a_handler_stops_the_node,
    a_node_can_continue_after_a_panic,
    ; not in a simulation:
    blocking_work_runs_on_another_thread: "a world has one thread, and runs blocking work on it",
);

in_virtual_time!(
    overloaded_node_still_answers_requests,
    then_does_not_block_the_node,
    a_cancelled_task_runs_no_queued_turn,
    closure_does_not_run_after_its_caller_is_cancelled,
);

struct Slow(Vec<u64>);

#[devts::node("slow")]
impl Node for Slow {
    #[on]
    async fn note(&mut self, Note(number): Note, cx: &mut Context<Self>) {
        cx.sleep(Duration::from_millis(1)).await;
        self.0.push(number);
    }

    #[on]
    fn count(&mut self, _: Count) -> u64 {
        assert!(self.0.iter().copied().eq(0..self.0.len() as u64), "events stay in order");
        self.0.len() as u64
    }
}

/// Thousands of events are queued, and each takes a millisecond to handle.
async fn overloaded_node_still_answers_requests(runtime: ArcRuntime) {
    const EVENTS: u64 = 10_000;
    let emitter = ledger(&runtime, ()).await.unwrap();
    let slow =
        devts::join(emitter.address(), Slow(Vec::new())).runtime(runtime.clone()).must_join().await.unwrap();
    until(&runtime, async || emitter.view().len() == 2).await;
    for number in 0..EVENTS {
        emitter.emit(Note(number)).await.unwrap();
    }
    let start = runtime.now();
    let mut handled = 0;
    for _ in 0..12 {
        handled = emitter.request(slow.id(), Count).timeout(Duration::from_millis(200)).await.unwrap();
        slow.with(|_, _| ()).await.unwrap();
    }
    assert!(runtime.now() - start < Duration::from_secs(2));
    assert!(0 < handled && handled < EVENTS, "{handled} events were handled in the meantime");
    until(&runtime, async || emitter.request(slow.id(), Count).await == Ok(EVENTS)).await;
    slow.stop().await.unwrap();
    emitter.stop().await.unwrap();
}

async fn with_and_call_can_emit_send_and_request(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 2).await;
    let origin = nodes[0]
        .with(|_, cx| {
            cx.emit(Note(1)).unwrap();
            cx.origin()
        })
        .await
        .unwrap();
    nodes[0]
        .call(|_, cx| {
            Box::pin(async move {
                let other = cx.find_node(|member| member.id != cx.id()).unwrap().id;
                cx.send(other, Note(2)).unwrap();
                cx.request(other, Count).await.unwrap();
            })
        })
        .await
        .unwrap();
    until(&runtime, async || nodes[1].with(move |ledger, _| ledger.of(origin).len()).await.unwrap() == 2)
        .await;
    stop(nodes).await;
}

async fn periodic_turns_run_until_they_are_cancelled(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).await.unwrap();
    let task = node
        .with(|_, cx| {
            cx.every(Duration::from_millis(2), |ledger: &mut Ledger, cx| {
                ledger.gaps.push(format!("{}", cx.random()));
            })
        })
        .await
        .unwrap();
    until(&runtime, async || node.with(|ledger, _| ledger.gaps.len()).await.unwrap() >= 5).await;
    task.cancel();
    let count = async || node.with(|ledger, _| ledger.gaps.len()).await.unwrap();
    until(&runtime, async || {
        let before = count().await;
        runtime.sleep(Duration::from_millis(20)).await;
        before == count().await
    })
    .await;
    node.stop().await.unwrap();
}

async fn closure_does_not_run_after_its_caller_is_cancelled(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).await.unwrap();
    let sleep = runtime.sleep(Duration::from_secs(1));
    let slow = node.call(|_, _| Box::pin(sleep));
    let data = Arc::new(());
    let ran = Arc::new(AtomicUsize::new(0));
    let callers = async {
        let turn = || {
            let data = data.clone();
            let ran = ran.clone();
            node.with(move |_, _| _ = (data, ran.fetch_add(1, SeqCst)))
        };
        let waiting = turn();
        for _ in 0..50_000 {
            assert!(turn().now_or_never().is_none());
        }
        assert_eq!(Arc::strong_count(&data), 2, "only one closure should still be alive");
        let stats = node.stats().await.unwrap();
        let queue = stats.queue("itself").unwrap();
        assert!(queue.held <= queue.bound.unwrap() + 64, "{queue:?}");
        waiting.await
    };
    assert_eq!(join(slow, callers).await, (Ok(()), Ok(())));
    assert_eq!(ran.load(SeqCst), 1);
    stop([node]).await;
}

async fn then_does_not_block_the_node(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).await.unwrap();
    let sleep = runtime.sleep(Duration::from_millis(30));
    node.with(move |_, cx| {
        let handle = cx.handle();
        cx.then(
            async move {
                sleep.await;
                handle.request(handle.id(), Count).await
            },
            |ledger: &mut Ledger, _, count| ledger.gaps.push(format!("{count:?}")),
        );
    })
    .await
    .unwrap();
    assert!(node.with(|ledger, _| ledger.gaps.is_empty()).await.unwrap(), "the node is not blocked");
    until(&runtime, async || node.with(|ledger, _| ledger.gaps.clone()).await.unwrap() == ["Ok(0)"]).await;
    node.stop().await.unwrap();
}

async fn a_cancelled_task_runs_no_queued_turn(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).await.unwrap();
    let sleep = runtime.sleep(Duration::from_millis(10));
    let busy = node.call(|_, cx: &mut Context<Ledger>| {
        let time = Duration::from_millis(1);
        let tasks = [
            cx.every(time, |ledger: &mut Ledger, _| ledger.gaps.push("every".into())),
            cx.then(cx.sleep(time), |ledger: &mut Ledger, _, ()| ledger.gaps.push("then".into())),
        ];
        Box::pin(async move {
            sleep.await;
            tasks.iter().for_each(Task::cancel);
        })
    });
    busy.await.unwrap();
    runtime.sleep(Duration::from_millis(10)).await;
    assert_eq!(node.with(|ledger, _| ledger.gaps.clone()).await.unwrap(), [""; 0]);
    node.stop().await.unwrap();
}

#[expect(clippy::disallowed_methods, reason = "the test compares threads")]
async fn blocking_work_runs_on_another_thread(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).on_panic(OnPanic::Continue).await.unwrap();
    let thread = std::thread::current().id();
    let other = node
        .call(|_, cx: &mut Context<Ledger>| {
            let work = cx.unblock(|| std::thread::current().id());
            Box::pin(work)
        })
        .await
        .unwrap();
    assert_ne!(other, thread);
    let failed = node.call(|_, cx| Box::pin(cx.unblock(|| panic!("in the work")))).await;
    assert_eq!(failed, Err::<(), _>(TurnError::Panicked { text: "in the work".into() }));
    node.stop().await.unwrap();
}

async fn a_panic_in_a_handler_stops_the_node(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 1).await;
    let fragile = ledger(&runtime, nodes[0].address()).must_join().await.unwrap();
    let to = fragile.id();
    let error = nodes[0].request(to, Fail { panic: true }).await.unwrap_err();
    assert_eq!(error, RequestError::Remote { to, text: "panicked: on purpose".into() });
    assert_eq!(fragile.stopped().await, Err(StopError::Panicked { text: "on purpose".into() }));
    assert_eq!(fragile.with(|_, _| ()).await, Err(TurnError::Stopped));
    until(&runtime, async || nodes[0].view().len() == 1).await;
    until_left_is_reported(&runtime, &nodes[0]).await;
    stop(nodes).await;
}

async fn a_node_can_continue_after_a_panic(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 1).await;
    let failed = nodes[0].with(|_, _| -> () { panic!("in a turn") }).await;
    assert_eq!(failed, Err(TurnError::Panicked { text: "in a turn".into() }));
    assert_eq!(nodes[0].with(|ledger, _| ledger.total()).await, Ok(0));
    assert_eq!(nodes[0].counted().panicked, 1);
    stop(nodes).await;
}

/// The node is blocked for ten periods, as if the machine had been suspended.
#[test]
fn periodic_turn_skips_missed_ticks() {
    const PERIOD: Duration = Duration::from_millis(10);
    let world = World::new(1);
    let runtime = Arc::new(world.machine("n1")) as ArcRuntime;
    let times = world.block_on(async {
        let node = ledger(&runtime, ()).await.unwrap();
        let clock = runtime.clone();
        let sleep = runtime.sleep(PERIOD * 21 / 2);
        node.with(move |_, cx| {
            cx.every(PERIOD, move |ledger: &mut Ledger, _| {
                ledger.gaps.push(clock.now().as_millis().to_string())
            });
        })
        .await
        .unwrap();
        node.call(|_, _| Box::pin(sleep)).await.unwrap();
        runtime.sleep(PERIOD * 5).await;
        let times = node.with(|ledger, _| ledger.gaps.clone()).await.unwrap();
        node.stop().await.unwrap();
        times
    });
    let times: Vec<u128> = times.unwrap().iter().map(|at| at.parse().unwrap()).collect();
    assert!(times.len() >= 5 && times.windows(2).all(|pair| pair[1] - pair[0] >= 10), "{times:?}");
}

/// The driver runs on another thread, and may report the slow turn before it completes.
#[test]
fn slow_turn_on_a_multi_threaded_runtime_is_counted_once() {
    crate::common::tokio(|runtime| {
        Box::pin(async move {
            let node = ledger(&runtime, ()).await.unwrap();
            #[allow(clippy::disallowed_methods, reason = "the turn must block its thread")]
            node.with(|_, _| std::thread::sleep(Duration::from_millis(3100))).await.unwrap();
            node.with(|_, _| ()).await.unwrap(); // the previous turn has now been counted
            assert_eq!(node.counted().slow_turns, 1);
            node.stop().await.unwrap();
        })
    });
}
