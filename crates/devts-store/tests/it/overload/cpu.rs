//! A simulated host with one processor, on which code takes virtual time.

use devts::rt::{BoxFuture, Disk, Runtime, Transport};
use devts::sim::{Machine, Shared};
use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::task::ready;
use std::time::Duration;

thread_local! {
    /// The processor of the task that is being polled.
    static CURRENT: RefCell<Option<Cpu>> = const { RefCell::new(None) };
}

/// Keeps all tasks of the calling task's [`Cpu`] from running for this long. It is free anywhere else.
pub(crate) fn compute(time: Duration) {
    if let Some(cpu) = CURRENT.with_borrow(Clone::clone) {
        let until = cpu.now() + time * cpu.time_percent / 100;
        cpu.busy_until.with(|busy_until| *busy_until = until);
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Cpu {
    host: Machine,
    busy_until: Shared<Duration>,
    time_percent: u32,
}

impl Cpu {
    pub(crate) fn of(host: &Machine) -> Cpu {
        Cpu { host: host.clone(), busy_until: Shared::default(), time_percent: 100 }
    }

    /// Makes all work take this percentage of the time that is passed to [`compute`].
    pub(crate) fn taking_percent(self, time_percent: u32) -> Cpu {
        Cpu { time_percent, ..self }
    }

    fn time_until_idle(&self) -> Duration {
        self.busy_until.get().saturating_sub(self.host.now())
    }
}

impl Runtime for Cpu {
    fn name(&self) -> &'static str {
        self.host.name()
    }
    fn spawn(&self, mut task: BoxFuture<()>) {
        let cpu = self.clone();
        let mut turn: Option<BoxFuture<()>> = None;
        self.host.spawn(Box::pin(poll_fn(move |cx| {
            // A task waits only for the work that was ahead of it, so none starves.
            if !cpu.time_until_idle().is_zero() {
                ready!(turn.get_or_insert_with(|| cpu.sleep(Duration::ZERO)).as_mut().poll(cx));
            }
            turn = None;
            CURRENT.set(Some(cpu.clone()));
            let polled = task.as_mut().poll(cx);
            CURRENT.set(None);
            polled
        })));
    }
    fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        self.host.sleep(self.time_until_idle().saturating_add(duration))
    }
    fn now(&self) -> Duration {
        self.host.now() + self.time_until_idle()
    }
    fn wall(&self) -> Duration {
        self.host.wall() + self.time_until_idle()
    }
    fn blocking(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<()> {
        self.host.blocking(work)
    }
    fn blocking_disk(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<()> {
        self.host.blocking_disk(work)
    }
    fn logging(&self, work: Box<dyn FnOnce() + Send>) {
        self.host.logging(work);
    }
    fn fill_random(&self, buffer: &mut [u8]) -> io::Result<()> {
        self.host.fill_random(buffer)
    }
    fn transport(&self) -> Arc<dyn Transport> {
        self.host.transport()
    }
    fn disk(&self, directory: &Path) -> io::Result<Arc<dyn Disk>> {
        Runtime::disk(&self.host, directory)
    }
}
