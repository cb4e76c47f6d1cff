//! Checks for `spawn` and `blocking`, including panic handling and fairness.

use super::tools::{ArcRuntime, LIMIT, Slot, park_on, run_as_task, run_on_thread};
use futures_util::FutureExt;
use futures_util::future::join_all;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc;
use std::task::Poll;
use std::time::Duration;

/// Panics without calling the panic hook, whose message would look like a failed test.
fn quiet_panic() {
    resume_unwind(Box::new("intentional panic"));
}

pub(super) async fn spawn_runs_detached(runtime: ArcRuntime) {
    let slot = Slot::new();
    let result = slot.clone();
    let sleep = runtime.sleep(Duration::from_millis(5));
    runtime.spawn(Box::pin(async move {
        sleep.await;
        result.put(7);
    }));
    assert_eq!(slot.take().await, 7);
}

pub(super) async fn spawn_from_inside_a_task(runtime: ArcRuntime) {
    let inner = Arc::clone(&runtime);
    let sum = run_as_task(&runtime, async move { 40 + run_as_task(&inner, async { 2 }).await }).await;
    assert_eq!(sum, 42);
}

pub(super) async fn spawn_from_a_plain_thread(runtime: ArcRuntime) {
    let answer = run_on_thread(move || park_on(run_as_task(&runtime, async { 42 }))).await;
    assert_eq!(answer, 42);
}

pub(super) async fn spawn_many(runtime: ArcRuntime) {
    let tasks = (0..1_000_u64).map(|number| run_as_task(&runtime, async move { number }));
    assert_eq!(join_all(tasks).await.iter().sum::<u64>(), 499_500);
}

pub(super) async fn spawn_panic_stays_in_its_task(runtime: ArcRuntime) {
    for _ in 0..16 {
        runtime.spawn(Box::pin(async { quiet_panic() }));
        let sleep = runtime.sleep(Duration::from_millis(1));
        assert_eq!(
            run_as_task(&runtime, sleep.map(|()| 7)).await,
            7,
            "a task failed after another one had panicked"
        );
    }
}

pub(super) async fn blocking_runs_off_the_executor(runtime: ArcRuntime) {
    // The blocking work waits for two messages from a task. That task can only run if the work is not
    // blocking the executor.
    let (step, steps) = mpsc::channel();
    let answered = Arc::new(AtomicBool::new(false));
    let answer = Arc::clone(&answered);
    let work = runtime.blocking(Box::new(move || {
        let both = steps.recv_timeout(LIMIT / 2).is_ok() && steps.recv_timeout(LIMIT / 2).is_ok();
        answer.store(both, Ordering::SeqCst);
    }));
    let sleep = runtime.sleep(Duration::from_millis(5));
    runtime.spawn(Box::pin(async move {
        let _ = step.send(());
        sleep.await;
        let _ = step.send(());
    }));
    run_as_task(&runtime, work).await;
    assert!(answered.load(Ordering::SeqCst), "no task ran while blocking work ran");
}

pub(super) async fn blocking_ends_after_its_work(runtime: ArcRuntime) {
    let works = (0..16).map(|_| {
        let ran = Arc::new(AtomicBool::new(false));
        let run = Arc::clone(&ran);
        let work = runtime.blocking(Box::new(move || run.store(true, Ordering::SeqCst)));
        async move {
            work.await;
            ran.load(Ordering::SeqCst)
        }
    });
    assert!(join_all(works).await.iter().all(|ran| *ran), "the future completed before its work had run");
}

pub(super) async fn blocking_panic_arrives(runtime: ArcRuntime) {
    for _ in 0..4 {
        let work = AssertUnwindSafe(runtime.blocking(Box::new(quiet_panic)));
        let panic = work.catch_unwind().await.expect_err("the future must panic if its work panics");
        assert_eq!(panic.downcast_ref(), Some(&"intentional panic"), "the panic payload was not preserved");
    }
    runtime.blocking(Box::new(|| ())).await;
}

pub(super) async fn blocking_dropped_still_runs(runtime: ArcRuntime) {
    let slots: Vec<_> = (0..8)
        .map(|number| {
            let slot = Slot::new();
            let result = slot.clone();
            drop(runtime.blocking(Box::new(move || result.put(number))));
            slot
        })
        .collect();
    for (number, slot) in slots.iter().enumerate() {
        assert_eq!(slot.take().await, number);
    }
}

pub(super) async fn blocking_from_a_plain_thread(runtime: ArcRuntime) {
    let slot = Slot::new();
    let result = slot.clone();
    run_on_thread(move || park_on(runtime.blocking(Box::new(move || result.put(7))))).await;
    assert_eq!(slot.take().await, 7);
}

/// A busy node works for a millisecond and then yields. The future of `block_on` is usually the program's
/// server, and must get its turn in between. The check counts polls, so that it holds on a slow machine too.
pub(super) async fn busy_task_lets_the_main_future_run(runtime: ArcRuntime) {
    const TICK: Duration = Duration::from_millis(1);
    let polls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::downgrade(&polls);
    let yielding = Arc::clone(&runtime);
    runtime.spawn(Box::pin(poll_fn(move |cx| {
        let Some(polls) = counter.upgrade() else { return Poll::Ready(()) };
        std::thread::sleep(TICK);
        polls.fetch_add(1, Ordering::SeqCst);
        yielding.wake_later(cx.waker());
        Poll::Pending
    })));
    let mut waits = Vec::new();
    for _ in 0..9 {
        runtime.sleep(TICK).await;
        waits.push(polls.swap(0, Ordering::SeqCst));
    }
    waits.sort_unstable();
    assert!(waits[4] < 100, "timers of 1 ms have waited for this many polls of a busy task: {waits:?}");
}
