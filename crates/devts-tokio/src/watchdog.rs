//! A watchdog that keeps timers and I/O running while a worker thread is blocked.
//!
//! In a multi-threaded tokio runtime, only one idle worker polls the timer and I/O drivers. If that worker
//! picks up a task that blocks, the other workers stay parked until something outside the runtime wakes one
//! of them. The watchdog does that by periodically spawning an empty task.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::Duration;
use tokio::runtime::Handle;

/// The interval between wake-ups, which bounds how long timers and I/O can be stalled.
const INTERVAL: Duration = Duration::from_millis(500);

/// The registered runtimes. One watchdog thread serves all of them, and exits when none is left.
static RUNTIMES: Mutex<Vec<(Weak<Registration>, Handle)>> = Mutex::new(Vec::new());

/// Keeps a runtime registered with the watchdog for as long as this value exists.
#[derive(Debug)]
pub(crate) struct Registration(());

impl Registration {
    /// Registers the runtime. Returns `None` if it has a single worker, since there is no other worker to
    /// wake.
    pub(crate) fn new(handle: &Handle) -> Option<Arc<Registration>> {
        if handle.metrics().num_workers() < 2 {
            return None;
        }
        let registration = Arc::new(Registration(()));
        let mut runtimes = lock(&RUNTIMES);
        runtimes.push((Arc::downgrade(&registration), handle.clone()));
        if runtimes.len() == 1
            && let Err(error) = thread::Builder::new().name("devts-tokio".into()).spawn(wake_idle_threads)
        {
            log::debug!(target: "devts", "cannot spawn the tokio watchdog thread: {error}");
            runtimes.clear(); // so that the next registration retries the spawn
        }
        Some(registration)
    }
}

fn wake_idle_threads() {
    loop {
        thread::sleep(INTERVAL);
        let mut runtimes = lock(&RUNTIMES);
        runtimes.retain(|(registration, _)| registration.strong_count() > 0);
        if runtimes.is_empty() {
            return;
        }
        runtimes.iter().for_each(|(_, handle)| drop(handle.spawn(async {})));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
