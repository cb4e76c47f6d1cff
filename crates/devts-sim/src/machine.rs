//! Implements `Runtime` for a simulated machine.

use crate::disk::{Disk, Folder};
use crate::fault::MachineId;
use crate::net::SimTransport;
use crate::shared::{Shared, ip_of};
use crate::task::{Task, TaskWaker};
use crate::time::Nanos;
use devts_rt::{BoxFuture, Runtime, Transport};
use std::any::Any;
use std::fmt;
use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// A handle to one boot of a simulated machine. Nodes use it as their runtime.
///
/// The handle is valid until the machine crashes. After that, tasks spawned through it are dropped
/// immediately. Call [`start`](Machine::start) to restart the machine and obtain a new handle.
///
/// ```
/// use devts_rt::Runtime;
/// let world = devts_sim::World::new(7);
/// let machine = world.machine("n1");
/// let hour = machine.sleep(std::time::Duration::from_secs(3600));
/// world.block_on(hour).unwrap();
/// assert!(machine.now() >= std::time::Duration::from_secs(3600));
/// ```
#[derive(Clone)]
pub struct Machine {
    pub(crate) shared: Arc<Shared>,
    pub(crate) id: usize,
    pub(crate) life: u32,
    /// The offset of this handle's monotonic clock: its reading at the start of the world.
    pub(crate) clock: Nanos,
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Machine(n{}, life {})", self.id + 1, self.life)
    }
}

impl Machine {
    /// Returns the id of the machine. Ids are assigned in the order in which machines are added.
    pub fn id(&self) -> MachineId {
        MachineId(self.id)
    }

    /// Returns the machine's host name, which other machines can resolve.
    pub fn machine_name(&self) -> String {
        self.shared.with(|state| state.machines[self.id].name.clone())
    }

    /// Returns the machine's IP address: 127.0.0.1 for the first machine, 127.0.0.2 for the second, and so
    /// on.
    ///
    /// Listening on 127.0.0.1 or on the unspecified address binds to this address.
    pub fn ip(&self) -> IpAddr {
        ip_of(self.id)
    }

    /// Returns the machine's disk, which survives crashes.
    pub fn disk(&self) -> Disk {
        self.shared.with(|state| state.machines[self.id].disk.clone())
    }

    /// Returns `true` if the machine has not crashed since this handle was obtained.
    pub fn is_up(&self) -> bool {
        self.shared.with(|state| state.is_running(self.id, self.life))
    }

    /// Returns a handle whose monotonic clock has a random offset of up to 30 days.
    ///
    /// The monotonic clocks of real processes are unrelated, so this exposes code that compares their
    /// readings.
    pub fn with_own_clock(&self) -> Machine {
        const MAX_CLOCK_OFFSET: Nanos = 30 * 24 * 3600 * 1_000_000_000;
        // Draw from a clone of the RNG, so that calling this method does not change the rest of the run.
        let mut rng = self.shared.with(|state| state.machines[self.id].rng.clone());
        Machine { clock: rng.below(MAX_CLOCK_OFFSET), ..self.clone() }
    }

    /// Restarts the machine after a crash and returns a handle to the new boot. Has no effect on a running
    /// machine.
    pub fn start(&self) -> Machine {
        let life = self.shared.with(|state| state.start(self.id));
        Machine { life, ..self.clone() }
    }

    fn check_thread(&self, what: &str) {
        self.shared.check_thread(what, Some(self.id));
    }
}

/// Spawns a task on one incarnation of a machine, or outside of any machine. Returns the future if that
/// incarnation has crashed.
pub(crate) fn spawn(
    shared: &Arc<Shared>,
    machine: Option<(usize, u32)>,
    future: BoxFuture<()>,
) -> Option<BoxFuture<()>> {
    let id = shared.with(|state| match machine {
        Some((id, life)) if !state.is_running(id, life) => None,
        _ => Some(state.tasks.next_id()),
    });
    let Some(id) = id else { return Some(future) };
    let mark = TaskWaker::new(shared, id, machine.map(|(id, _)| id));
    let waker = Waker::from(mark.clone());
    waker.wake_by_ref();
    shared.with(|state| state.tasks.put(id, Task { future: Some(future), waker, mark, machine }));
    None
}

impl Runtime for Machine {
    fn name(&self) -> &'static str {
        "sim"
    }

    fn spawn(&self, future: BoxFuture<()>) {
        self.check_thread("a task was spawned");
        drop(spawn(&self.shared, Some((self.id, self.life)), future));
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        let length = nanos(duration);
        let until = self.shared.with(|state| {
            let local = state.machines[self.id].local(state.now);
            local.saturating_add(length)
        });
        Box::pin(Sleep {
            shared: self.shared.clone(),
            machine: Some((self.id, self.life)),
            until,
            armed: None,
        })
    }

    fn now(&self) -> Duration {
        let local = self.shared.with(|state| state.machines[self.id].local(state.now));
        Duration::from_nanos(self.clock + local)
    }

    fn wall(&self) -> Duration {
        Duration::from_nanos(self.shared.with(|state| state.machines[self.id].wall(state.now)))
    }

    /// Runs the work on the world's thread after a short random delay. The work itself takes no virtual time,
    /// except for its writes to a [slow disk](Disk::set_speed).
    fn blocking(&self, work: Box<dyn FnOnce() + Send + 'static>) -> BoxFuture<()> {
        self.check_thread("blocking work was started");
        let done = Arc::new(Mutex::new(BlockingResult::default()));
        let result = done.clone();
        let latency = self.shared.with(|state| state.rng.below(nanos(state.settings.tick) + 1));
        let sleep = self.sleep(Duration::from_nanos(latency));
        let machine = self.clone();
        self.spawn(Box::pin(async move {
            sleep.await;
            let (ended, time) = Machine::disk(&machine).timed(|| catch_unwind(AssertUnwindSafe(work)));
            if !time.is_zero() {
                machine.sleep(time).await;
            }
            let waker = {
                let mut done = crate::shared::lock(&result);
                done.ended = Some(ended);
                done.waker.take()
            };
            waker.into_iter().for_each(Waker::wake);
        }));
        Box::pin(std::future::poll_fn(move |cx| {
            let mut done = crate::shared::lock(&done);
            match done.ended.take() {
                Some(Ok(())) => Poll::Ready(()),
                Some(Err(panic)) => {
                    drop(done);
                    resume_unwind(panic)
                }
                None => {
                    done.waker = Some(cx.waker().clone());
                    Poll::Pending
                }
            }
        }))
    }

    /// Runs the work immediately, so that logging does not affect the schedule.
    fn logging(&self, work: Box<dyn FnOnce() + Send + 'static>) {
        work();
    }

    fn fill_random(&self, buffer: &mut [u8]) -> io::Result<()> {
        self.shared.with(|state| {
            let rng = &mut state.machines[self.id].rng;
            for part in buffer.chunks_mut(8) {
                part.copy_from_slice(&rng.next_u64().to_le_bytes()[..part.len()]);
            }
        });
        Ok(())
    }

    fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(SimTransport { machine: self.clone() })
    }

    fn disk(&self, path: &Path) -> io::Result<Arc<dyn devts_rt::Disk>> {
        Ok(Arc::new(Folder::create(Machine::disk(self), path)?))
    }

    fn disk_location(&self, path: &Path) -> PathBuf {
        path.to_path_buf()
    }

    fn has_directory(&self, _path: &Path) -> bool {
        true
    }
}

/// The result of blocking work.
#[derive(Default)]
struct BlockingResult {
    ended: Option<Result<(), Box<dyn Any + Send>>>,
    waker: Option<Waker>,
}

/// Converts a duration to nanoseconds, saturating at `NEVER`.
pub(crate) fn nanos(duration: Duration) -> Nanos {
    Nanos::try_from(duration.as_nanos()).unwrap_or(Nanos::MAX)
}

/// A future that sleeps on a machine's clock, or on the world's clock if `machine` is `None`.
pub(crate) struct Sleep {
    pub(crate) shared: Arc<Shared>,
    pub(crate) machine: Option<(usize, u32)>,
    /// The deadline on that clock.
    pub(crate) until: Nanos,
    pub(crate) armed: Option<(u32, u32)>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Sleep { shared, machine, until, armed } = &mut *self;
        let machine = machine.map(|(id, _)| id);
        shared.check_thread("a sleep was polled", machine);
        shared.with(|state| {
            let machine = machine.map(|id| &state.machines[id]);
            if machine.map_or(state.now, |machine| machine.local(state.now)) >= *until {
                return Poll::Ready(());
            }
            match armed.filter(|(slot, generation)| state.events.is_armed(*slot, *generation)) {
                Some((slot, _)) => {
                    if let Some(old) = state.events.rearm(slot, cx.waker()) {
                        state.wakers_to_drop.push(old);
                    }
                }
                None => {
                    let at = machine.map_or(*until, |machine| machine.virtual_time_at(state.now, *until));
                    let at = state.tick(at);
                    let tie = state.tie();
                    *armed = Some(state.events.arm(at, tie, cx.waker().clone()));
                }
            }
            Poll::Pending
        })
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some((slot, generation)) = self.armed {
            drop(self.shared.with(|state| state.events.disarm(slot, generation)));
        }
    }
}
