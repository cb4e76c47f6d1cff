//! Implements the simulator's executor, which polls tasks one at a time in an order determined by the random
//! seed.

mod faults;
mod stuck;

pub use stuck::{Running, Stuck};

use crate::machine::{Machine, Sleep, nanos, spawn};
use crate::rng::Rng;
use crate::shared::{Shared, State};
use crate::task::{MAIN, Task, TaskId, TaskWaker};
use crate::time::{Event, NEVER, Nanos};
use crate::trace::{Mode, NOBODY, Trace, What};
use devts_rt::BoxFuture;
use std::fmt;
use std::future::Future;
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use stuck::left;

/// The settings of a world.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The resolution of virtual time. Defaults to 1 ms, like tokio's timers.
    ///
    /// A longer tick makes runs faster and causes more events to coincide.
    pub tick: Duration,
    /// The minimum latency of a packet between two machines. Defaults to 1 ms.
    pub latency: Duration,
    /// The maximum random delay that is added to the latency. Defaults to 1 ms.
    pub jitter: Duration,
    /// The bandwidth of each connection in bytes per second. Unlimited by default.
    pub rate: Option<u64>,
    /// The duration of a DNS lookup. Defaults to 0. Set it to an hour to simulate an unresponsive resolver.
    pub lookup: Duration,
    /// The virtual time at which `block_on` gives up. Defaults to 30 days.
    pub limit: Duration,
    /// The maximum number of task polls without virtual time advancing. Exceeding it is reported as a
    /// livelock. Defaults to one million.
    pub spin: u64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            tick: Duration::from_millis(1),
            latency: Duration::from_millis(1),
            jitter: Duration::from_millis(1),
            rate: None,
            lookup: Duration::ZERO,
            limit: Duration::from_hours(30 * 24),
            spin: 1_000_000,
        }
    }
}

/// A simulated world: machines, the network between them, and virtual time.
///
/// A world must only be used on the thread that created it. Dropping its last clone drops all of its tasks.
///
/// ```
/// use devts_rt::Runtime;
/// use devts_sim::World;
/// use std::time::Duration;
///
/// let world = World::new(77);
/// let [client, server] = ["n1", "n2"].map(|name| world.machine(name));
/// let connected = world.block_on(async {
///     let listener = server.transport().listen("127.0.0.1:80".parse().unwrap()).await.unwrap();
///     let addresses = client.transport().resolve("n2:80".into()).await.unwrap();
///     client.transport().connect(addresses[0]).await.is_ok() && listener.address() == addresses[0]
/// });
/// assert!(connected.unwrap());
/// assert!(world.now() < Duration::from_millis(10));
/// ```
#[derive(Clone)]
pub struct World {
    shared: Arc<Shared>,
    owner: Arc<Owner>,
}

/// A handle to a world's clock and trace.
///
/// Tasks should hold a `Tracer` instead of a [`World`], which would form a reference cycle and keep all tasks
/// alive.
#[derive(Clone)]
pub struct Tracer(Arc<Shared>);

impl Tracer {
    /// Returns the virtual time. See [`World::now`].
    pub fn now(&self) -> Duration {
        self.0.now()
    }

    /// Adds a line to the trace. See [`World::record`].
    pub fn record(&self, what: What) {
        self.0.with(|state| state.record(what));
    }
}

impl fmt::Debug for Tracer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tracer(at {:?})", self.now())
    }
}

/// Drops the world's tasks when the last `World` handle is dropped.
struct Owner {
    shared: Arc<Shared>,
    scheduler: Mutex<Scheduler>,
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.drop_tasks();
    }
}

impl Owner {
    fn drop_tasks(&self) {
        self.shared.with(|state| state.machines.iter_mut().for_each(|machine| machine.up = false));
        // Dropping a task can spawn or wake others.
        loop {
            let tasks = self.shared.with(|state| state.tasks.take_if(|_| true));
            if tasks.is_empty() {
                break;
            }
            drop(tasks);
        }
    }
}

/// The runnable tasks, and the RNG that picks which of them to poll next.
struct Scheduler {
    list: Vec<TaskId>,
    rng: Rng,
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "World(at {:?})", self.now())
    }
}

impl World {
    /// Creates a world with the default settings. The random seed determines all of its behaviour.
    pub fn new(seed: u64) -> World {
        World::with(seed, Settings::default(), Mode::Hash)
    }

    /// Creates a world with the given settings. `mode` selects how much of the trace is stored.
    ///
    /// # Panics
    ///
    /// Panics if `settings.tick` is zero.
    pub fn with(seed: u64, settings: Settings, mode: Mode) -> World {
        assert!(!settings.tick.is_zero(), "`Settings::tick` must be greater than zero");
        let mut rng = Rng::new(seed);
        let scheduler = Mutex::new(Scheduler { list: Vec::new(), rng: rng.fork() });
        let shared = Arc::new(Shared::new(rng.next_u64(), settings, mode));
        World { owner: Arc::new(Owner { shared: shared.clone(), scheduler }), shared }
    }

    /// Adds a machine. `name` is its host name, which other machines can resolve, so it must be unique.
    pub fn machine(&self, name: &str) -> Machine {
        let id = self.shared.with(|state| state.add_machine(name));
        Machine { shared: self.shared.clone(), id, life: 1, clock: 0 }
    }

    /// Returns a handle to the latest boot of the machine with this index, or `None` if there is no such
    /// machine.
    pub fn at(&self, machine: usize) -> Option<Machine> {
        let life = self.shared.with(|state| state.machines.get(machine).map(|machine| machine.life))?;
        Some(Machine { shared: self.shared.clone(), id: machine, life, clock: 0 })
    }

    /// Sets the addresses that a host name resolves to. With an empty list the name does not resolve. Names
    /// are case-insensitive, as in DNS.
    pub fn set_name(&self, name: &str, addresses: Vec<IpAddr>) {
        self.shared.with(|state| state.net.names.insert(name.to_ascii_lowercase(), addresses));
    }

    /// Returns the virtual time since the start of the world. It is not affected by clock faults.
    pub fn now(&self) -> Duration {
        self.shared.now()
    }

    /// Returns a future that completes after `duration` of virtual time. It is not affected by clock faults.
    pub fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        let until = self.shared.with(|state| state.now.saturating_add(nanos(duration)));
        Box::pin(Sleep { shared: self.shared.clone(), machine: None, until, armed: None })
    }

    /// Spawns a task that does not belong to any machine, so that faults do not affect it.
    ///
    /// The world owns its tasks, so a task that holds a `World` keeps all of them in memory until it
    /// completes. In a world that you have created, give an endless task a [`Machine`] to sleep on, or a
    /// [`Tracer`]. `devts::sim::seeds` frees its worlds regardless.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        drop(spawn(&self.shared, None, Box::pin(future)));
    }

    /// Stops all machines and drops all tasks, including those that hold this world in a reference cycle.
    #[doc(hidden)]
    pub fn drop_tasks(&self) {
        self.owner.drop_tasks();
    }

    /// Returns a random number derived from the world's seed.
    pub fn random(&self) -> u64 {
        self.shared.with(|state| state.rng.next_u64())
    }

    /// Adds a line to the trace.
    pub fn record(&self, what: What) {
        self.shared.with(|state| state.record(what));
    }

    /// Returns a [`Tracer`] for this world.
    pub fn tracer(&self) -> Tracer {
        Tracer(self.shared.clone())
    }

    /// Returns the hash of the trace so far. Identical runs have the same hash.
    pub fn trace_hash(&self) -> u64 {
        self.shared.with(|state| state.trace.hash())
    }

    /// Calls `look` with the trace.
    pub fn trace<R>(&self, look: impl FnOnce(&Trace) -> R) -> R {
        self.shared.with(|state| look(&state.trace))
    }

    /// Removes and returns the trace, replacing it with a new trace that only hashes its lines.
    pub fn take_trace(&self) -> Trace {
        self.shared.with(|state| std::mem::replace(&mut state.trace, Trace::new(Mode::Hash)))
    }

    /// Returns the messages of the task panics since the last call, each with the index of the task's
    /// machine.
    pub fn take_panics(&self) -> Vec<(Option<usize>, String)> {
        self.shared.with(|state| std::mem::take(&mut state.panics))
    }

    /// Returns a count of the tasks and connections that currently exist.
    pub fn left(&self) -> Running {
        self.shared.with(left)
    }

    // ---- the executor loop --------------------------------------------------------------------------------

    /// Runs the world until the future completes.
    ///
    /// # Errors
    ///
    /// Returns an error if the simulation deadlocks or livelocks, if the future has not completed by
    /// [`Settings::limit`], or if another thread interacts with the world.
    ///
    /// # Panics
    ///
    /// Panics if it is called from within another `block_on` call on the same world.
    pub fn block_on<F: Future>(&self, future: F) -> Result<F::Output, Stuck> {
        let mut future = pin!(future);
        let mut output = None;
        self.run_main(&mut |cx| future.as_mut().poll(cx).map(|value| output = Some(value)))?;
        Ok(output.expect("the future has completed"))
    }

    /// Runs the world until the main task completes. `poll` polls the main task.
    fn run_main(&self, poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>) -> Result<(), Stuck> {
        let mut scheduler = self
            .owner
            .scheduler
            .try_lock()
            .expect("`World::block_on` must not be called from within the same world");
        let mark = TaskWaker::new(&self.shared, MAIN, None);
        let waker = Waker::from(mark.clone());
        waker.wake_by_ref();
        let mut polls = 0;
        let max_polls = self.shared.with(|state| state.settings.spin);
        loop {
            self.shared.ready.take(&mut scheduler.list);
            let Some(id) = scheduler.next() else {
                // No task is runnable, so virtual time can advance to the next scheduled entry.
                if self.shared.has_foreign_calls() {
                    return Err(Stuck::Foreign { what: self.foreign() });
                }
                match self.advance() {
                    Err(Stuck::Nothing { at, left }) => return Err(self.diagnose_deadlock(at, left)),
                    other => other?,
                }
                polls = 0;
                continue;
            };
            polls += 1;
            if id == MAIN {
                mark.clear_scheduled();
                if poll(&mut Context::from_waker(&waker)).is_ready() {
                    let what = self.foreign();
                    return if what.is_empty() { Ok(()) } else { Err(Stuck::Foreign { what }) };
                }
            } else {
                self.run(id);
            }
            if polls > max_polls {
                return Err(self.spins(id));
            }
        }
    }

    /// Determines why the run is deadlocked.
    ///
    /// The run may be waiting for a real thread, so this waits up to 100 ms of real time for a wake-up from
    /// another thread before reporting a deadlock.
    fn diagnose_deadlock(&self, at: Duration, left: Running) -> Stuck {
        for _ in 0..20 {
            if !self.foreign().is_empty() {
                return Stuck::Foreign { what: self.foreign() };
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Stuck::Nothing { at, left }
    }

    fn foreign(&self) -> Vec<String> {
        self.shared.foreign()
    }

    /// Polls one task.
    fn run(&self, id: TaskId) {
        let taken = self.shared.with(|state| state.begin(id));
        let Some((mut future, waker, machine)) = taken else { return };
        let polled =
            catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(&mut Context::from_waker(&waker))));
        let over = match polled {
            Ok(Poll::Pending) => self.shared.with(|state| match state.tasks.get(id) {
                Some(task) => {
                    task.future = Some(future);
                    None
                }
                // The task killed its own machine during this poll.
                None => Some((future, None)),
            }),
            Ok(Poll::Ready(())) => Some((future, self.shared.with(|state| state.tasks.remove(id)))),
            Err(panic) => {
                let text = text(&*panic);
                self.shared.with(|state| state.panics.push((machine, text)));
                Some((future, self.shared.with(|state| state.tasks.remove(id))))
            }
        };
        // Drop the finished task here, outside of the lock, because its destructors can use the world.
        drop(over);
    }

    /// Advances virtual time to the next scheduled entry and processes all entries that are due then.
    fn advance(&self) -> Result<(), Stuck> {
        self.shared.with(|state| {
            let at = state.events.next_at().filter(|at| *at < NEVER);
            let limit = nanos(state.settings.limit);
            match at {
                None => Err(Stuck::Nothing { at: Duration::from_nanos(state.now), left: left(state) }),
                Some(at) if at > limit => {
                    Err(Stuck::Limit { limit: state.settings.limit, left: left(state) })
                }
                Some(at) => {
                    state.now = state.now.max(at);
                    while let Some(due) = state.events.pop(at) {
                        state.process(due, &self.shared);
                    }
                    Ok(())
                }
            }
        })
    }

    fn spins(&self, last: TaskId) -> Stuck {
        self.shared.with(|state| {
            let task = state.tasks.get(last).and_then(|task| task.machine).map(|(machine, _)| machine);
            Stuck::Spins { at: Duration::from_nanos(state.now), task, left: left(state) }
        })
    }
}

fn text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(ToString::to_string);
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "a panic without a message".into())
}

impl Scheduler {
    /// Removes and returns a random runnable task.
    fn next(&mut self) -> Option<TaskId> {
        match self.list.len() {
            0 => None,
            1 => self.list.pop(),
            len => Some(self.list.swap_remove(self.rng.below(len as u64) as usize)),
        }
    }
}

type PolledTask = (BoxFuture<()>, Waker, Option<usize>);

impl State {
    /// Takes a task's future out of its slot for polling. Returns `None` if the task has finished, or if it
    /// has been deferred because its machine is paused or starved.
    fn begin(&mut self, id: TaskId) -> Option<PolledTask> {
        let owner = self.tasks.get(id)?.machine;
        if let Some((machine, _)) = owner {
            let now = self.now;
            let owner = &mut self.machines[machine];
            if owner.paused_until > now {
                owner.held.push(id);
                return None;
            }
            let (until, delay) = owner.starved;
            if until > now && !owner.may_poll(id) {
                let at = now + self.rng.below(delay + 1);
                self.put(at, Event::Run(id));
                return None;
            }
        }
        let machine = owner.map(|(machine, _)| machine);
        let number = machine.map_or(NOBODY, |machine| machine as u16);
        self.record(What::Poll { task: id.slot, machine: number });
        let task: &mut Task = self.tasks.get(id)?;
        task.mark.clear_scheduled();
        Some((task.future.take()?, task.waker.clone(), machine))
    }

    /// Processes an entry from the event queue.
    fn process(&mut self, due: Event, shared: &Shared) {
        match due {
            Event::Timer { slot, generation } => {
                let waker = self.events.disarm(slot, generation);
                self.wake(waker);
            }
            Event::Net(due) => self.on_net_event(due),
            Event::Run(id) => {
                if let Some((machine, _)) = self.tasks.get(id).and_then(|task| task.machine) {
                    self.machines[machine].allow_poll(id);
                    shared.ready.push(id);
                }
            }
            Event::Resume(machine) => {
                if self.machines[machine].paused_until <= self.now {
                    let held = std::mem::take(&mut self.machines[machine].held);
                    held.into_iter().for_each(|id| shared.ready.push(id));
                }
            }
            Event::Flap(index) => self.flap(index),
        }
    }

    /// Starts a machine if it is down, and returns its incarnation number.
    pub(crate) fn start(&mut self, machine: usize) -> u32 {
        let now: Nanos = self.now;
        let state = &mut self.machines[machine];
        if !state.up {
            state.up = true;
            state.silent = false;
            state.life += 1;
            state.paused_until = now;
            state.starved = (0, 0);
        }
        state.life
    }
}

#[cfg(test)]
mod tests;
