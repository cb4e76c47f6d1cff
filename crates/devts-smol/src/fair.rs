//! Runs an executor's tasks without starving the main future, timers and sockets.
//!
//! `Executor::run` attends to those only after 200 polls, however long the polls take. It also moves tasks
//! into a queue of its own thread, from which [`run`] cannot steal, so the adapter's own threads use [`run`]
//! too.

use async_executor::Executor;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Poll, ready};
use std::time::{Duration, Instant};

/// How long tasks may run in a row. A busy node yields after the same time.
const TIME_SLICE: Duration = Duration::from_millis(1);

/// Blocks the thread until `main` completes, and runs tasks meanwhile.
pub(crate) fn run<F: Future>(executor: &Executor<'static>, main: F) -> F::Output {
    let mut main = pin!(main);
    let mut tick = pin!(executor.tick());
    async_io::block_on(poll_fn(|cx| {
        if let Poll::Ready(output) = main.as_mut().poll(cx) {
            return Poll::Ready(output);
        }
        let deadline = Instant::now() + TIME_SLICE;
        loop {
            ready!(tick.as_mut().poll(cx));
            tick.set(executor.tick());
            if Instant::now() >= deadline {
                // `block_on` polls the reactor before it polls this future again.
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
        }
    }))
}
