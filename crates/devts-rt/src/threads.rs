//! A dedicated thread pool for disk I/O. Other blocking work can saturate the runtime's own pool, and must
//! not delay a write.

use crate::BoxFuture;
use futures_util::task::AtomicWaker;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::thread;
use std::time::Duration;

/// An idle thread exits after this time.
const IDLE: Duration = Duration::from_secs(10);

/// A blocking closure, as accepted by [`on_own_thread`].
pub type Work = Box<dyn FnOnce() + Send + 'static>;

#[derive(Default)]
struct Pool {
    /// Work that has not started yet. For each item, a thread has already been woken or spawned.
    work: VecDeque<Work>,
    /// The number of threads that are waiting for work.
    idle: usize,
}

static POOL: Mutex<Pool> = Mutex::new(Pool { work: VecDeque::new(), idle: 0 });
static HAS_WORK: Condvar = Condvar::new();

fn pool() -> MutexGuard<'static, Pool> {
    POOL.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Notifies the waiting task when its work has returned or panicked.
#[derive(Default)]
struct Completion {
    is_done: AtomicBool,
    waker: AtomicWaker,
}

/// Runs `work` on an idle thread, spawning a new thread if necessary, so that it never queues behind other
/// work.
///
/// The work starts immediately. The returned future completes when the work has returned or panicked.
///
/// # Errors
///
/// Returns `work` to the caller if a thread cannot be spawned.
pub fn on_own_thread(work: Work) -> Result<BoxFuture<()>, Work> {
    let mut pool = pool();
    // Each queued item already has a claim on one idle thread.
    let needs_thread = pool.idle <= pool.work.len();
    if needs_thread && thread::Builder::new().name("devts-disk".into()).spawn(run_worker).is_err() {
        return Err(work);
    }
    let completion = Arc::new(Completion::default());
    let waiter = completion.clone();
    pool.work.push_back(Box::new(move || {
        _ = catch_unwind(AssertUnwindSafe(work)); // the panic hook has reported it
        completion.is_done.store(true, SeqCst);
        completion.waker.wake();
    }));
    drop(pool);
    HAS_WORK.notify_one();
    Ok(Box::pin(poll_fn(move |cx| {
        waiter.waker.register(cx.waker());
        if waiter.is_done.load(SeqCst) { Poll::Ready(()) } else { Poll::Pending }
    })))
}

fn run_worker() {
    let mut pool = pool();
    loop {
        while let Some(work) = pool.work.pop_front() {
            drop(pool);
            work();
            pool = self::pool();
        }
        pool.idle += 1;
        let waited = HAS_WORK.wait_timeout_while(pool, IDLE, |pool| pool.work.is_empty());
        pool = waited.unwrap_or_else(PoisonError::into_inner).0;
        pool.idle -= 1;
        if pool.work.is_empty() {
            return;
        }
    }
}
