//! Runtime-independent helpers for locking, timeouts, blocking work and waking tasks.

pub(crate) mod backoff;
pub(crate) mod erased;
pub(crate) mod feed;
pub(crate) mod latch;
pub(crate) mod oneshot;
pub(crate) mod ring;
pub(crate) mod scope;
pub(crate) mod waiters;

use devts_rt::Runtime;
use futures_util::future::{Either, select};
use scope::Scope;
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Locks a mutex, ignoring poisoning.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a future with a timeout. Returns `None` if the timeout expires first.
pub(crate) async fn within<T>(
    runtime: &dyn Runtime,
    time: Duration,
    future: impl Future<Output = T> + Unpin,
) -> Option<T> {
    match select(future, runtime.sleep(time)).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}

/// Moves the current task to the back of its run queue.
pub async fn yield_once() {
    let mut has_yielded = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return std::task::Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        std::task::Poll::Pending
    })
    .await;
}

/// Runs a closure on the runtime's blocking pool, in the caller's tracing span.
pub(crate) async fn unblock<T: Send + 'static>(
    runtime: Arc<dyn Runtime>,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let (tx, rx) = oneshot::oneshot();
    let scope = Scope::current();
    runtime.blocking(Box::new(move || tx.send(scope.enter(work)))).await;
    rx.await.expect("the blocking task panicked or was dropped")
}

/// Runs blocking disk I/O. It is never queued behind other blocking work.
pub(crate) fn on_disk<T, W>(runtime: Arc<dyn Runtime>, work: W) -> impl Future<Output = T> + Send + use<T, W>
where
    T: Send + 'static,
    W: FnOnce() -> T + Send + 'static,
{
    let (tx, rx) = oneshot::oneshot();
    run_disk_job(runtime, Box::new(move || tx.send(work())), rx)
}

/// With a boxed job, this future is compiled once per type of result instead of once per caller.
async fn run_disk_job<T>(
    runtime: Arc<dyn Runtime>,
    job: Box<dyn FnOnce() + Send>,
    rx: oneshot::Receiver<T>,
) -> T {
    runtime.blocking_disk(job).await;
    rx.await.expect("the disk task panicked or was dropped")
}
