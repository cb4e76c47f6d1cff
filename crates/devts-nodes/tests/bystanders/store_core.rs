//! The runtime of a store in memory, whose tasks have a core of their own.
//!
//! The clock of a [`Cpu`] runs ahead by the work that is queued on it. A store reads the clock when a disk
//! thread wakes it, to time the write. That thread does not wait for the store's work, so it must get the
//! time of the host. Otherwise a busy state machine would look like a slow disk.

use super::hardware::Hardware;
use devts::rt::{BoxFuture, Disk, Runtime, Transport};
use devts_fixtures::cpu::Cpu;
use devts_fixtures::forward;
use std::cell::Cell;
use std::future::poll_fn;
use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

thread_local! {
    static IS_DISK_THREAD: Cell<bool> = const { Cell::new(false) };
}

#[derive(Debug)]
pub(super) struct StoreCore {
    pub(super) cpu: Cpu,
    pub(super) hardware: Hardware,
}

struct FromDiskThread(Waker);

impl Wake for FromDiskThread {
    fn wake(self: Arc<Self>) {
        IS_DISK_THREAD.set(true);
        self.0.wake_by_ref();
        IS_DISK_THREAD.set(false);
    }
}

impl Runtime for StoreCore {
    forward!(cpu: name, spawn, sleep, wall, blocking, logging, fill_random, transport, disk, has_directory);

    fn now(&self) -> Duration {
        if IS_DISK_THREAD.get() { self.hardware.now() } else { self.cpu.now() }
    }
    fn blocking_disk(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<()> {
        let mut job = self.cpu.blocking_disk(work);
        Box::pin(poll_fn(move |cx| {
            let waker = Arc::new(FromDiskThread(cx.waker().clone())).into();
            job.as_mut().poll(&mut Context::from_waker(&waker))
        }))
    }
}
