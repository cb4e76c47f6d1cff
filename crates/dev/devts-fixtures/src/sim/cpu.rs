//! A simulated host with one processor, on which code takes virtual time.

use crate::forward;
use devts::rt::{BoxFuture, Disk, Runtime, Transport};
use devts::sim::{Machine, Shared};
use std::cell::RefCell;
use std::future::poll_fn;
use std::path::Path;
use std::sync::Arc;
use std::task::ready;
use std::time::Duration;

thread_local! {
    /// The processor of the task that is being polled.
    static CURRENT: RefCell<Option<Cpu>> = const { RefCell::new(None) };
}

/// Keeps all tasks of the calling task's [`Cpu`] from running for this long. It is free anywhere else.
pub fn compute(time: Duration) {
    if let Some(cpu) = CURRENT.with_borrow(Clone::clone) {
        let until = cpu.now() + cpu.time_of(time);
        cpu.busy_until.with(|busy_until| *busy_until = until);
    }
}

#[derive(Clone, Debug)]
pub struct Cpu {
    host: Arc<dyn Runtime>,
    busy_until: Shared<Duration>,
    time_percent: Shared<u32>,
}

impl Cpu {
    pub fn of(host: &Machine) -> Cpu {
        let host = Arc::new(host.clone());
        Cpu { host, busy_until: Shared::default(), time_percent: Shared::default() }.taking_percent(100)
    }

    /// Leaves everything but the processor to this runtime, which must be of the same host.
    pub fn on(self, host: impl Runtime) -> Cpu {
        Cpu { host: Arc::new(host), ..self }
    }

    /// Makes all work take this percentage of the time that is passed to [`compute`].
    pub fn taking_percent(self, time_percent: u32) -> Cpu {
        self.set_percent(time_percent);
        self
    }

    pub fn set_percent(&self, time_percent: u32) {
        self.time_percent.with(|percent| *percent = time_percent);
    }

    /// Returns how long work takes here that takes `time` at 100 %.
    pub fn time_of(&self, time: Duration) -> Duration {
        time * self.time_percent.get() / 100
    }

    fn time_until_idle(&self) -> Duration {
        self.busy_until.get().saturating_sub(self.host.now())
    }
}

impl Runtime for Cpu {
    forward!(host: name, blocking, blocking_disk, logging, fill_random, transport, disk, has_directory);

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
}
