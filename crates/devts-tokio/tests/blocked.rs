//! Checks that timers and disk I/O make progress while other tasks block their threads or stay busy. The
//! tests do not depend on the speed of the machine.

use devts_rt::{BoxFuture, Runtime};
use devts_tokio::Tokio;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::task::Poll;
use std::thread;
use std::time::Duration;
use tokio::runtime::Builder;

const MILLISECOND: Duration = Duration::from_millis(1);

/// The worker that polls the time driver fires the first timer, and is then blocked by that timer's task.
#[test]
fn timers_fire_while_a_thread_is_blocked() {
    let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let adapter = Tokio::from_handle(runtime.handle().clone()).unwrap();
    let (fired, first) = mpsc::channel();
    let (blocked, ended) = mpsc::channel();
    let sleep = adapter.sleep(50 * MILLISECOND);
    adapter.spawn(Box::pin(async move {
        sleep.await;
        blocked.send(first.recv_timeout(Duration::from_secs(30))).unwrap();
    }));
    let sleep = adapter.sleep(300 * MILLISECOND);
    adapter.spawn(Box::pin(async move {
        sleep.await;
        fired.send(()).unwrap();
    }));
    assert_eq!(ended.recv().unwrap(), Ok(()));
    runtime.shutdown_background();
}

/// Each round takes longer than the timer's duration, so the timer is due after the first round.
#[test]
fn busy_task_does_not_starve_timers() {
    for threads in [0, 1] {
        let mut builder =
            if threads == 0 { Builder::new_current_thread() } else { Builder::new_multi_thread() };
        let runtime = builder.worker_threads(1).enable_all().build().unwrap();
        let adapter = Tokio::from_handle(runtime.handle().clone()).unwrap();
        let fired = Arc::new(AtomicBool::new(false));
        let seen = fired.clone();
        let sleep = adapter.sleep(MILLISECOND);
        adapter.spawn(Box::pin(async move {
            sleep.await;
            seen.store(true, Relaxed);
        }));
        let (rounds, end) = mpsc::channel();
        let runs: BoxFuture<()> = Box::pin(async move {
            let mut round = 0;
            while !fired.load(Relaxed) {
                thread::sleep(2 * MILLISECOND);
                round += 1;
                let mut paused = false;
                poll_fn(|cx| {
                    if std::mem::replace(&mut paused, true) {
                        return Poll::Ready(());
                    }
                    adapter.wake_later(cx.waker());
                    Poll::Pending
                })
                .await;
            }
            rounds.send(round).unwrap();
        });
        runtime.block_on(runtime.spawn(runs)).unwrap();
        let rounds: u32 = end.recv().unwrap();
        assert!(rounds < 10, "{rounds} rounds, {threads} threads");
    }
}

/// Otherwise, long-running blocking closures would delay a node's disk writes and cause its leases to expire.
#[test]
fn disk_work_runs_while_blocking_pool_is_saturated() {
    let runtime = Builder::new_multi_thread().max_blocking_threads(1).enable_all().build().unwrap();
    let adapter = Tokio::from_handle(runtime.handle().clone()).unwrap();
    let (end, ended) = mpsc::channel::<()>();
    let long = adapter.blocking(Box::new(move || _ = ended.recv()));
    for number in 0..3 {
        let (done, is_done) = mpsc::channel();
        let work = adapter.blocking_disk(Box::new(move || done.send(number).unwrap()));
        runtime.block_on(work);
        assert_eq!(is_done.try_recv(), Ok(number));
    }
    runtime.block_on(adapter.blocking_disk(Box::new(|| panic!("intentional panic"))));
    drop(end);
    runtime.block_on(long);
}
