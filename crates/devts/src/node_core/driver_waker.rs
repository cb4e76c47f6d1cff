//! Wakes the driver, deferring the wakeup while dispatch or a user task is being polled.
//!
//! tokio puts a woken task into the current worker's LIFO slot, from which other threads cannot steal. If the
//! driver were woken in the middle of a poll, a handler that then blocks its thread would block the driver
//! too.

use futures_util::task::AtomicWaker;
use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::{
    AtomicBool,
    Ordering::{AcqRel, Relaxed, Release},
};
use std::task::Waker;

thread_local! {
    /// The address of the `DriverWaker` whose wakeups are deferred on this thread, or 0.
    static HELD: Cell<usize> = const { Cell::new(0) };
}

/// The driver's waker. See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct DriverWaker {
    waker: AtomicWaker,
    /// Whether a deferred wakeup is pending.
    waits: AtomicBool,
}

impl DriverWaker {
    /// Registers the waker of the driver task.
    pub(crate) fn register(&self, waker: &Waker) {
        self.waker.register(waker);
    }

    #[inline]
    pub(crate) fn wake(&self) {
        if HELD.get() == self.address() {
            self.waits.store(true, Release);
        } else {
            self.waker.wake();
        }
    }

    /// Wakes the driver after a push to one of its queues. `first` says whether the queue was empty.
    ///
    /// Only the first push normally needs a wakeup. But that wakeup may have been deferred by a thread that
    /// is now blocked, so a later caller on another thread has to wake the driver itself.
    #[inline]
    pub(crate) fn queued(&self, first: bool) {
        if first || self.waits.load(Relaxed) {
            self.wake();
        }
    }

    /// Runs a task, and defers its wakeups of the driver to the end of each poll.
    pub(crate) async fn hold<T>(&self, task: impl Future<Output = T>) -> T {
        let mut task = pin!(task);
        poll_fn(|cx| {
            let _held = Held { waker: self, before: HELD.replace(self.address()) };
            task.as_mut().poll(cx)
        })
        .await
    }

    /// Delivers a deferred wakeup now, because the poll is ending or is about to block on the driver.
    pub(crate) fn release(&self) {
        if self.waits.load(Relaxed) && self.waits.swap(false, AcqRel) {
            self.waker.wake();
        }
    }

    fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }
}

struct Held<'a> {
    waker: &'a DriverWaker,
    /// The previous value of `HELD`. A node can be polled inside another node's task.
    before: usize,
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        HELD.set(self.before);
        self.waker.release();
    }
}
