//! Wakes the driver. While dispatch or a task of the user is polled, this waits until the poll ends. tokio runs a woken task next on the same thread,
//! and no other thread can take it over: a handler that blocks its thread would hold up the driver too.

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
    /// The address of the waker that waits until the poll on this thread ends, or 0.
    static HELD: Cell<usize> = const { Cell::new(0) };
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct DriverWaker {
    waker: AtomicWaker,
    /// Whether to wake the driver when a poll ends.
    waits: AtomicBool,
}

impl DriverWaker {
    /// The driver will be woken by this from now on.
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

    /// Something was queued for the driver. If it is not the `first` thing, the driver has been woken, unless the caller before is still polled: then that
    /// caller's wake-up waits, and one on another thread wakes the driver itself.
    #[inline]
    pub(crate) fn queued(&self, first: bool) {
        if first || self.waits.load(Relaxed) {
            self.wake();
        }
    }

    /// Runs a task which wakes the driver at the end of each poll only.
    pub(crate) async fn hold<T>(&self, task: impl Future<Output = T>) -> T {
        let mut task = pin!(task);
        poll_fn(|cx| {
            let _held = Held { waker: self, before: HELD.replace(self.address()) };
            task.as_mut().poll(cx)
        })
        .await
    }

    /// Wakes the driver now: the poll ends, or waits for the driver.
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
    /// A node can be polled inside another one's task.
    before: usize,
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        HELD.set(self.before);
        self.waker.release();
    }
}
