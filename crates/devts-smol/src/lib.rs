//! The devts runtime adapter for smol. It is built on async-io, async-executor and blocking, like smol
//! itself.
//!
//! ```
//! use devts_rt::Runtime;
//! use devts_smol::Smol;
//! use std::time::Duration;
//!
//! # fn main() -> std::io::Result<()> {
//! let runtime = Smol::global()?;
//! devts_smol::block_on(runtime.sleep(Duration::from_millis(1)))?;
//! # Ok(())
//! # }
//! ```
//!
//! # Executors and threads
//!
//! | constructor | executor | threads |
//! |---|---|---|
//! | [`Smol::global`] | shared by the whole process | `SMOL_THREADS`, or one |
//! | [`Smol::with_threads`] | a new one | the given number |
//! | [`Smol::with_executor`] | yours | those on which you run it |
//!
//! One thread, which is also smol's default, is enough for nodes with short handlers. A thread that calls
//! [`block_on`] temporarily replaces one of the adapter's threads. Otherwise the two threads would wake each
//! other for every message.

mod fair;
mod reactor;
mod signal;
mod tcp;
mod threads;

use async_executor::Executor;
use devts_rt::{BoxFuture, Runtime, Transport, Work, on_own_thread};
use futures_util::FutureExt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

pub use signal::ctrl_c;

/// The runtime adapter for smol. Clones share one executor.
#[derive(Clone, Debug)]
pub struct Smol {
    executor: ExecutorRef,
    origin: Instant,
    /// The threads spawned by this adapter. They exit when the last clone is dropped.
    threads: Option<threads::Threads>,
}

/// A reference to the executor. A user's executor is held weakly, because its tasks can hold the adapter, and
/// that cycle would keep the executor alive after the user drops it.
#[derive(Clone, Debug)]
enum ExecutorRef {
    Owned(Arc<Executor<'static>>),
    External(Weak<Executor<'static>>),
}

impl ExecutorRef {
    fn get(&self) -> Option<Arc<Executor<'static>>> {
        match self {
            ExecutorRef::Owned(executor) => Some(executor.clone()),
            ExecutorRef::External(executor) => executor.upgrade(),
        }
    }
}

impl Smol {
    /// Returns the process-wide adapter. Its thread count is read from `SMOL_THREADS` and defaults to one.
    ///
    /// The first call starts the adapter, which then runs until the process exits.
    ///
    /// # Errors
    ///
    /// Returns an error if the process has run out of threads or file descriptors. The next call retries.
    pub fn global() -> io::Result<Smol> {
        static GLOBAL: Mutex<Option<Smol>> = Mutex::new(None);
        let mut global = GLOBAL.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(smol) = &*global {
            return Ok(smol.clone());
        }
        let smol = Smol::with_threads(threads::configured_count())?;
        Ok(global.insert(smol).clone())
    }

    /// Creates an adapter with a new executor that runs on `count` threads.
    ///
    /// When the last clone is dropped, the threads exit and unfinished tasks are dropped.
    ///
    /// # Errors
    ///
    /// Returns `InvalidInput` if `count` is 0, and another error if the process has run out of threads or
    /// file descriptors.
    pub fn with_threads(count: usize) -> io::Result<Smol> {
        if count == 0 {
            let text = "cannot start a smol runtime with 0 threads: at least one is required";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        reactor::start()?;
        let executor = Arc::new(Executor::new());
        let threads = threads::Threads::start(count, &executor)?;
        Ok(Smol { executor: ExecutorRef::Owned(executor), origin: Instant::now(), threads: Some(threads) })
    }

    /// Creates an adapter that spawns tasks on your executor. The tasks only make progress while you run the
    /// executor. Prefer [`Smol::block_on`] for that: beside a busy node, `Executor::run` lets its own future
    /// wait for up to 200 polls of other tasks.
    ///
    /// The adapter does not keep the executor alive. When you drop the executor, its tasks are dropped and
    /// new ones do not run.
    ///
    /// # Errors
    ///
    /// Returns an error if async-io cannot start because the process has run out of threads or file
    /// descriptors.
    pub fn with_executor(executor: Arc<Executor<'static>>) -> io::Result<Smol> {
        reactor::start()?;
        let executor = ExecutorRef::External(Arc::downgrade(&executor));
        Ok(Smol { executor, origin: Instant::now(), threads: None })
    }

    /// Runs a future to completion on the current thread, while also driving the executor's tasks, timers and
    /// sockets.
    ///
    /// One of the adapter's own threads is paused during the call, so a future that blocks the thread delays
    /// other tasks. Do not call this from inside a task.
    pub fn block_on<F: Future>(&self, future: F) -> F::Output {
        let _paused = self.threads.as_ref().map(threads::Threads::pause_one);
        match self.executor.get() {
            Some(executor) => fair::run(&executor, future),
            None => async_io::block_on(future),
        }
    }
}

/// Runs a future to completion on the current thread, using the process-wide adapter. See [`Smol::block_on`].
///
/// # Errors
///
/// Returns an error if the process has run out of threads or file descriptors.
pub fn block_on<F: Future>(future: F) -> io::Result<F::Output> {
    Ok(Smol::global()?.block_on(future))
}

impl Runtime for Smol {
    fn name(&self) -> &'static str {
        "smol"
    }

    fn spawn(&self, future: BoxFuture<()>) {
        // The executor catches a task's panic, so the user's thread survives it.
        if let Some(executor) = self.executor.get() {
            executor.spawn(future).detach();
        }
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        let timer = async_io::Timer::after(duration);
        Box::pin(timer.map(drop))
    }

    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    fn wall(&self) -> Duration {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send + 'static>) -> BoxFuture<()> {
        Box::pin(Blocking(Some(blocking::unblock(work))))
    }

    fn blocking_disk(&self, work: Work) -> BoxFuture<()> {
        on_own_thread(work).unwrap_or_else(|work| self.blocking(work))
    }

    fn fill_random(&self, buffer: &mut [u8]) -> io::Result<()> {
        Ok(getrandom::fill(buffer)?)
    }

    fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(tcp::Tcp)
    }
}

/// A handle to blocking work that detaches the task on drop. A plain `blocking::Task` would cancel it.
struct Blocking(Option<blocking::Task<()>>);

impl Future for Blocking {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.as_mut().map_or(Poll::Ready(()), |task| task.poll_unpin(cx))
    }
}

impl Drop for Blocking {
    fn drop(&mut self) {
        if let Some(task) = self.0.take() {
            task.detach();
        }
    }
}
