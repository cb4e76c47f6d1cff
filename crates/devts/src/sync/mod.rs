//! Small tools for waiting and for locks, and the queue of readers that nobody waits for.

pub(crate) mod feed;
pub(crate) mod oneshot;
pub(crate) mod scope;
pub(crate) mod waiters;

use devts_rt::Runtime;
use futures_util::future::{Either, select};
use scope::Scope;
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Locks a mutex, also after a panic of another holder.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The future's output, or `None` if it takes longer than `time`.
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

/// Runs blocking work on a thread of the runtime for such work, in the span of the task that awaits it.
pub(crate) async fn unblock<T: Send + 'static>(
    runtime: Arc<dyn Runtime>,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let (tx, rx) = oneshot::oneshot();
    let scope = Scope::current();
    runtime.blocking(Box::new(move || tx.send(scope.enter(work)))).await;
    rx.await.expect("the runtime has run the work, or its future has panicked")
}

/// Runs work that waits for a disk. Other blocking work does not hold it up.
pub(crate) async fn on_disk<T: Send + 'static>(
    runtime: Arc<dyn Runtime>,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let (tx, rx) = oneshot::oneshot();
    runtime.blocking_disk(Box::new(move || tx.send(work()))).await;
    rx.await.expect("the work has run, or has panicked")
}
