//! The devts runtime adapter for tokio. It can be used from inside the runtime and from any other thread.
//!
//! ```
//! use devts_rt::Runtime;
//! use devts_tokio::Tokio;
//! use std::time::Duration;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! devts_tokio::block_on(async {
//!     let runtime = Tokio::current()?;
//!     runtime.sleep(Duration::from_millis(1)).await;
//!     Ok(())
//! })?
//! # }
//! ```
//!
//! The adapter does not keep its runtime alive. When the runtime shuts down, its tasks are dropped and new
//! tasks do not run. As with tokio's own timers, a sleep that is still being awaited on another thread then
//! panics.

mod enter;
mod no_runtime;
mod signal;
mod tcp;
mod watchdog;

use devts_rt::{BoxFuture, Runtime, Transport, Work, on_own_thread};
use std::future::{Future, pending};
use std::io;
use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::runtime::{Builder, Handle};
use tokio::time::Instant;
use watchdog::Registration;

pub use no_runtime::{Missing, NoRuntime};
pub use signal::ctrl_c;

/// The runtime adapter for tokio. Clones use the same runtime.
#[derive(Clone, Debug)]
pub struct Tokio {
    handle: Handle,
    origin: Instant,
    registration: Option<Arc<Registration>>,
}

impl Tokio {
    /// Creates an adapter for the current tokio runtime.
    ///
    /// # Errors
    ///
    /// Returns an error if called outside a tokio runtime, or if the runtime [is missing a
    /// driver](Tokio::from_handle).
    pub fn current() -> Result<Tokio, NoRuntime> {
        let handle = Handle::try_current().map_err(|_| NoRuntime { missing: Missing::Context })?;
        Tokio::from_handle(handle)
    }

    /// Creates an adapter for the given runtime, which may be current-thread or multi-thread.
    ///
    /// # Errors
    ///
    /// Returns an error if the runtime was built without the time driver or the I/O driver, or has shut down.
    ///
    /// Tokio only reports a missing driver by panicking. This function catches the panic, but the panic hook
    /// still prints it, and with `panic = "abort"` the process aborts.
    pub fn from_handle(handle: Handle) -> Result<Tokio, NoRuntime> {
        no_runtime::probe(&handle)?;
        let origin = enter::within(&handle, Instant::now);
        let registration = Registration::new(&handle);
        Ok(Tokio { handle, origin, registration })
    }
}

/// Builds a multi-thread runtime with all drivers enabled, and runs a future to completion on it.
///
/// When the future completes, all remaining tasks are dropped. This function does not wait for blocking work
/// that is still running.
///
/// # Errors
///
/// Returns an error if the process has run out of threads or file descriptors.
///
/// # Panics
///
/// Panics if called from inside a tokio runtime. Use `.await` there instead.
pub fn block_on<F: Future>(future: F) -> io::Result<F::Output> {
    let runtime = Builder::new_multi_thread().enable_all().build()?;
    let output = runtime.block_on(future);
    runtime.shutdown_background();
    Ok(output)
}

impl Runtime for Tokio {
    fn name(&self) -> &'static str {
        "tokio"
    }

    fn spawn(&self, future: BoxFuture<()>) {
        self.handle.spawn(future);
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        Box::pin(enter::within(&self.handle, || tokio::time::sleep(duration)))
    }

    fn wake_later(&self, waker: &Waker) {
        if self.registration.is_some() {
            return waker.wake_by_ref(); // another worker polls timers and I/O, and can steal the task
        }
        // Tokio polls timers and I/O before it resumes a task that called `yield_now`. After a plain wake-up,
        // it would only poll them once every 61 tasks.
        let mut yielded = pin!(tokio::task::yield_now());
        let _pending = yielded.as_mut().poll(&mut Context::from_waker(waker));
    }

    fn now(&self) -> Duration {
        // Use tokio's clock, so that `now` stays consistent with sleeps when a test pauses time.
        self.origin.elapsed()
    }

    fn wall(&self) -> Duration {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send + 'static>) -> BoxFuture<()> {
        let task = self.handle.spawn_blocking(work);
        Box::pin(async move {
            match task.await.map_err(tokio::task::JoinError::try_into_panic) {
                Ok(()) => (),
                Err(Ok(panic)) => resume_unwind(panic),
                // The runtime shut down before the work started. Completing would wrongly signal that the
                // work has run.
                Err(Err(_)) => pending().await,
            }
        })
    }

    fn blocking_disk(&self, work: Work) -> BoxFuture<()> {
        on_own_thread(work).unwrap_or_else(|work| self.blocking(work))
    }

    fn fill_random(&self, buffer: &mut [u8]) -> io::Result<()> {
        Ok(getrandom::fill(buffer)?)
    }

    fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(tcp::Tcp { handle: self.handle.clone() })
    }
}
