//! Checks for `sleep`, `now` and `wall`. They use the runtime's clock, which may be simulated.

use super::tools::{ArcRuntime, park_on, run_as_task, run_on_thread};
use futures_util::future::{Either, join_all, select};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);

/// Counts wake-ups. Its reference count shows how many wakers are left.
#[derive(Default)]
struct Count(AtomicUsize);

impl Wake for Count {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

fn poll_once<F: Future + Unpin>(future: &mut F, waker: &Waker) -> Poll<F::Output> {
    std::pin::Pin::new(future).poll(&mut Context::from_waker(waker))
}

pub(super) async fn sleep_is_never_early(runtime: ArcRuntime) {
    for micros in [1, 300, 1_000, 1_700, 5_001, 20_000] {
        let length = Duration::from_micros(micros);
        let start = runtime.now();
        runtime.sleep(length).await;
        let passed = runtime.now() - start;
        assert!(passed >= length, "a sleep of {length:?} completed after {passed:?}");
    }
}

pub(super) async fn sleep_of_zero_ends(runtime: ArcRuntime) {
    for _ in 0..10 {
        runtime.sleep(Duration::ZERO).await;
    }
}

pub(super) async fn sleep_shorter_ends_first(runtime: ArcRuntime) {
    // The shorter sleep is created and polled last, but must still complete first.
    let long = runtime.sleep(HOUR);
    let short = runtime.sleep(Duration::from_millis(10));
    let first = run_as_task(&runtime, select(long, short)).await;
    assert!(matches!(first, Either::Right(_)), "a sleep of an hour completed before a sleep of 10 ms");
}

pub(super) async fn sleep_without_end_waits(runtime: ArcRuntime) {
    let mut sleep = runtime.sleep(Duration::MAX);
    assert!(
        poll_once(&mut sleep, Waker::noop()).is_pending(),
        "a sleep of `Duration::MAX` completed immediately"
    );
}

pub(super) async fn sleep_dropped_is_cancelled(runtime: ArcRuntime) {
    let count = Arc::new(Count::default());
    let waker = Waker::from(Arc::clone(&count));
    for _ in 0..100 {
        let mut sleep = runtime.sleep(HOUR);
        assert!(poll_once(&mut sleep, &waker).is_pending(), "a sleep of an hour completed immediately");
    }
    drop(waker);
    while Arc::strong_count(&count) > 1 {
        runtime.sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(count.0.load(Ordering::SeqCst), 0, "a dropped sleep woke its task");
}

pub(super) async fn sleep_from_a_plain_thread(runtime: ArcRuntime) {
    let length = Duration::from_millis(5);
    let passed = run_on_thread(move || {
        let start = runtime.now();
        park_on(runtime.sleep(length));
        runtime.now() - start
    })
    .await;
    assert!(passed >= length, "a sleep of {length:?} completed after {passed:?}");
}

pub(super) async fn sleep_crosses_threads(runtime: ArcRuntime) {
    // Create a sleep inside the runtime and poll it outside, then do the reverse.
    let maker = Arc::clone(&runtime);
    let (inside,) = run_as_task(&runtime, async move { (maker.sleep(Duration::from_millis(5)),) }).await;
    run_on_thread(move || park_on(inside)).await;
    let maker = Arc::clone(&runtime);
    let created_outside = run_on_thread(move || maker.sleep(Duration::from_millis(5))).await;
    run_as_task(&runtime, created_outside).await;
}

pub(super) async fn sleep_many(runtime: ArcRuntime) {
    let sleeps = (0..1_000).map(|number| runtime.sleep(Duration::from_micros(number * 37 % 20_000)));
    assert_eq!(join_all(sleeps).await.len(), 1_000);
}

pub(super) async fn now_is_monotonic(runtime: ArcRuntime) {
    let mut last = runtime.now();
    for round in 0..10_000 {
        if round % 2_500 == 0 {
            let start = last;
            runtime.sleep(Duration::from_millis(1)).await;
            assert!(runtime.now() > start, "the clock did not advance during a sleep");
        }
        let now = runtime.now();
        assert!(now >= last, "the clock went back from {last:?} to {now:?}");
        last = now;
    }
}

pub(super) async fn now_is_one_for_all_threads(runtime: ArcRuntime) {
    let before = runtime.now();
    let other = Arc::clone(&runtime);
    let there = run_on_thread(move || other.now()).await;
    assert!(there >= before && runtime.now() >= there, "two threads read different clocks");
}

pub(super) async fn wall_is_sane(runtime: ArcRuntime) {
    let year = runtime.wall().as_secs() / (365 * 24 * 3_600) + 1970;
    assert!((2020..2120).contains(&year), "the wall clock reports the implausible year {year}");
}
