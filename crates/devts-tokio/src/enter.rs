//! Enters the runtime context on behalf of callers on other threads. Tokio's timers and sockets can only be
//! created inside that context.

use std::future::{Future, poll_fn};
use std::pin::pin;
use tokio::runtime::Handle;

/// Runs a closure inside the runtime's context.
pub(crate) fn within<T>(handle: &Handle, work: impl FnOnce() -> T) -> T {
    let _inside = handle.enter();
    work()
}

/// Polls a future inside the runtime context. The context is entered again on every poll, because the guard
/// must not be held across an `.await`.
pub(crate) async fn polled_within<F: Future>(handle: &Handle, future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|cx| within(handle, || future.as_mut().poll(cx))).await
}
