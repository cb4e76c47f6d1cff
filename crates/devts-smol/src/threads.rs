//! The threads that run the adapter's own executor.

use crate::fair;
use async_channel::{Receiver, Sender};
use async_executor::Executor;
use std::io;
use std::num::NonZeroUsize;
use std::panic::catch_unwind;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;

/// A handle to the worker threads. Dropping the last clone closes their channel, which makes them exit.
#[derive(Clone, Debug)]
pub(crate) struct Threads {
    pause_sender: Sender<()>,
    external: Arc<ExternalThreads>,
}

impl Threads {
    /// Spawns `count` threads. If any spawn fails, the threads that were already started exit.
    pub(crate) fn start(count: usize, executor: &Arc<Executor<'static>>) -> io::Result<Threads> {
        let (pause_sender, pause_requests) = async_channel::bounded(1);
        let external = Arc::new(ExternalThreads::default());
        for number in 0..count {
            let executor = Arc::clone(executor);
            let pause_requests = pause_requests.clone();
            let external = Arc::clone(&external);
            let name = format!("devts-smol-{number}");
            thread::Builder::new().name(name).spawn(move || run(&executor, &pause_requests, &external))?;
        }
        Ok(Threads { pause_sender, external })
    }

    /// Pauses one thread while the caller runs the executor in its place.
    ///
    /// Otherwise the two threads would wake each other for every event, which doubles the latency of a
    /// request on loopback.
    pub(crate) fn pause_one(&self) -> PauseGuard {
        self.external.change(|count| count + 1);
        // If the channel is full, a pause request is already pending.
        let _ = self.pause_sender.try_send(());
        PauseGuard(Arc::clone(&self.external))
    }
}

fn run(executor: &Executor<'static>, pause_requests: &Receiver<()>, external: &ExternalThreads) {
    loop {
        // The executor catches panics in tasks, but a task's destructor may panic too. The thread must
        // survive that.
        match catch_unwind(|| fair::run(executor, pause_requests.recv())) {
            Ok(Ok(())) => external.wait_for_none(),
            Ok(Err(_closed)) => return,
            Err(_panic) => (),
        }
    }
}

/// The number of user threads that are currently running the executor in `block_on`.
#[derive(Debug, Default)]
struct ExternalThreads {
    count: Mutex<usize>,
    changed: Condvar,
}

impl ExternalThreads {
    fn lock(&self) -> MutexGuard<'_, usize> {
        self.count.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, to: impl FnOnce(usize) -> usize) {
        let mut count = self.lock();
        *count = to(*count);
        self.changed.notify_all();
    }

    fn wait_for_none(&self) {
        let count = self.lock();
        drop(self.changed.wait_while(count, |count| *count > 0));
    }
}

/// A guard held by a user thread while it runs the executor. Dropping the last guard resumes the paused
/// thread.
pub(crate) struct PauseGuard(Arc<ExternalThreads>);

impl Drop for PauseGuard {
    fn drop(&mut self) {
        self.0.change(|count| count - 1);
    }
}

/// Reads the thread count from `SMOL_THREADS`, the variable that smol itself uses. Defaults to one.
pub(crate) fn configured_count() -> usize {
    let count = std::env::var("SMOL_THREADS").ok().and_then(|count| count.parse().ok());
    count.map_or(1, NonZeroUsize::get)
}
