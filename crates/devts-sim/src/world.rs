//! One simulated run. It executes one step after the other, in an order that follows from the random seed.

mod faults;
mod stuck;

pub use stuck::{Running, Stuck};

use crate::machine::{Machine, Sleep, nanos, spawn};
use crate::rng::Rng;
use crate::shared::{Shared, State};
use crate::task::{MAIN, Task, TaskId, TaskWaker};
use crate::time::{Due, NEVER, Nanos};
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
    /// The resolution of virtual time. Default: 1 ms, as tokio's timers.
    ///
    /// With a longer tick a run is faster, and more things happen at the same time.
    pub tick: Duration,
    /// The latency of a packet between two machines. Default: 1 ms.
    pub latency: Duration,
    /// The random time that is added to the latency, at most. Default: 1 ms.
    pub jitter: Duration,
    /// The bandwidth of each connection in bytes a second. Default: unlimited.
    pub rate: Option<u64>,
    /// The duration of a name lookup. Default: 0. An hour simulates a name service that does not answer.
    pub lookup: Duration,
    /// The virtual time at which `block_on` gives up. Default: 30 days.
    pub limit: Duration,
    /// How often tasks may run without progress of virtual time. More is an endless loop. Default: 1 million.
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
            limit: Duration::from_secs(30 * 24 * 3600),
            spin: 1_000_000,
        }
    }
}

/// A simulated world: machines, the network between them, and virtual time.
///
/// It works only on the thread that created it. When its last clone is dropped, its tasks are dropped too.
///
/// ```
/// use devts_rt::Runtime;
/// use devts_sim::World;
/// use std::time::Duration;
///
/// let world = World::new(77);
/// let (one, other) = (world.machine("n1"), world.machine("n2"));
/// let there = world.block_on(async {
///     let listener = other.transport().listen("127.0.0.1:80".parse().unwrap()).await.unwrap();
///     let name = one.transport().resolve("n2:80".into()).await.unwrap();
///     one.transport().connect(name[0]).await.is_ok() && listener.address() == name[0]
/// });
/// assert!(there.unwrap());
/// assert!(world.now() < Duration::from_millis(10));
/// ```
#[derive(Clone)]
pub struct World {
    shared: Arc<Shared>,
    owner: Arc<Owner>,
}

/// The time and the trace of a world, for its tasks: a [`World`] in one of them would keep all of them alive.
#[derive(Clone)]
pub struct Tracer(Arc<Shared>);

impl Tracer {
    /// As [`World::now`].
    pub fn now(&self) -> Duration {
        self.0.now()
    }

    /// As [`World::record`].
    pub fn record(&self, what: What) {
        self.0.with(|state| state.record(what));
    }
}

impl fmt::Debug for Tracer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tracer(at {:?})", self.now())
    }
}

/// Drops the tasks of the world with its last clone.
struct Owner {
    shared: Arc<Shared>,
    turns: Mutex<Turns>,
}

impl Drop for Owner {
    fn drop(&mut self) {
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

/// The ready tasks, and the random generator that chooses the next one.
struct Turns {
    list: Vec<TaskId>,
    rng: Rng,
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "World(at {:?})", self.now())
    }
}

impl World {
    /// Creates a world with default settings. Everything in it follows from the random seed.
    pub fn new(seed: u64) -> World {
        World::with(seed, Settings::default(), Mode::Hash)
    }

    /// Creates a world with these settings. `mode` says how much of the trace is kept.
    ///
    /// # Panics
    ///
    /// If the tick is zero.
    pub fn with(seed: u64, settings: Settings, mode: Mode) -> World {
        assert!(!settings.tick.is_zero(), "`tick` is zero: virtual time would stand still");
        let mut rng = Rng::new(seed);
        let turns = Mutex::new(Turns { list: Vec::new(), rng: rng.fork() });
        let shared = Arc::new(Shared::new(rng.next_u64(), settings, mode));
        World { owner: Arc::new(Owner { shared: shared.clone(), turns }), shared }
    }

    /// Adds a machine. Other machines can resolve its name, so each needs a different one.
    pub fn machine(&self, name: &str) -> Machine {
        let id = self.shared.with(|state| state.add_machine(name));
        Machine { shared: self.shared.clone(), id, life: 1, clock: 0 }
    }

    /// The machine with this number (from 0) in its current life, or `None` if there are fewer.
    pub fn at(&self, machine: usize) -> Option<Machine> {
        let life = self.shared.with(|state| state.machines.get(machine).map(|machine| machine.life))?;
        Some(Machine { shared: self.shared.clone(), id: machine, life, clock: 0 })
    }

    /// Sets the addresses of a name. Without addresses it does not resolve. Upper and lower case are the same, as in DNS.
    pub fn set_name(&self, name: &str, addresses: Vec<IpAddr>) {
        self.shared.with(|state| state.net.names.insert(name.to_ascii_lowercase(), addresses));
    }

    /// The virtual time since the start of the world. It does not depend on any machine's clock.
    pub fn now(&self) -> Duration {
        self.shared.now()
    }

    /// Completes after this duration of virtual time. It does not depend on any machine's clock.
    pub fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        let until = self.shared.with(|state| state.now.saturating_add(nanos(duration)));
        Box::pin(Sleep { shared: self.shared.clone(), machine: None, until, armed: None })
    }

    /// Runs a future as a task outside of all machines, so crashes do not affect it.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        drop(spawn(&self.shared, None, Box::pin(future)));
    }

    /// A random number that follows from the random seed.
    pub fn random(&self) -> u64 {
        self.shared.with(|state| state.rng.next_u64())
    }

    /// Adds a line to the trace.
    pub fn record(&self, what: What) {
        self.shared.with(|state| state.record(what));
    }

    /// See [`Tracer`].
    pub fn tracer(&self) -> Tracer {
        Tracer(self.shared.clone())
    }

    /// The hash of the trace so far. Equal runs have equal hashes.
    pub fn trace_hash(&self) -> u64 {
        self.shared.with(|state| state.trace.hash())
    }

    /// Calls `look` with the trace.
    pub fn trace<R>(&self, look: impl FnOnce(&Trace) -> R) -> R {
        self.shared.with(|state| look(&state.trace))
    }

    /// Takes the trace out. A new one starts, which only hashes its lines.
    pub fn take_trace(&self) -> Trace {
        self.shared.with(|state| std::mem::replace(&mut state.trace, Trace::new(Mode::Hash)))
    }

    /// The panic messages of tasks since the last call, each with the number of its machine.
    pub fn take_panics(&self) -> Vec<(Option<usize>, String)> {
        self.shared.with(|state| std::mem::take(&mut state.panics))
    }

    /// The tasks and connections that exist now.
    pub fn left(&self) -> Running {
        self.shared.with(left)
    }

    // ---- the loop ----------------------------------------------------------------------------------------------

    /// Runs the world until the future completes.
    ///
    /// # Errors
    ///
    /// When the future can never complete, has not completed by [`Settings::limit`], or something outside of the world takes
    /// part in the run, such as another thread.
    ///
    /// # Panics
    ///
    /// If it is called inside of a run of the same world.
    pub fn block_on<F: Future>(&self, future: F) -> Result<F::Output, Stuck> {
        let (mut future, mut output) = (pin!(future), None);
        self.run_main(&mut |cx| future.as_mut().poll(cx).map(|value| output = Some(value)))?;
        Ok(output.expect("the future has ended"))
    }

    /// Runs the world until the main task has ended. `poll` polls that task.
    fn run_main(&self, poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>) -> Result<(), Stuck> {
        let mut turns = self.owner.turns.try_lock().expect("a world runs one `block_on` at a time");
        let mark = TaskWaker::new(&self.shared, MAIN, None);
        let waker = Waker::from(mark.clone());
        waker.wake_by_ref();
        let (mut spun, most) = (0, self.shared.with(|state| state.settings.spin));
        loop {
            self.shared.ready.take(&mut turns.list);
            let Some(id) = turns.next() else {
                if self.shared.has_foreign() {
                    return Err(Stuck::Foreign { what: self.foreign() });
                }
                match self.advance() {
                    Err(Stuck::Nothing { at, left }) => return Err(self.nothing(at, left)),
                    other => other?,
                }
                spun = 0;
                continue;
            };
            spun += 1;
            if id == MAIN {
                mark.looked_at();
                if poll(&mut Context::from_waker(&waker)).is_ready() {
                    let what = self.foreign();
                    return if what.is_empty() { Ok(()) } else { Err(Stuck::Foreign { what }) };
                }
            } else {
                self.run(id);
            }
            if spun > most {
                return Err(self.spins(id));
            }
        }
    }

    /// Explains why nothing can happen any more.
    ///
    /// The cause may be a thread that the run waits for, so it gets a moment of real time to show up.
    fn nothing(&self, at: Duration, left: Running) -> Stuck {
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
                // Its machine was killed by this poll.
                None => Some((future, None)),
            }),
            Ok(Poll::Ready(())) => Some((future, self.shared.with(|state| state.tasks.remove(id)))),
            Err(panic) => {
                let text = text(&*panic);
                self.shared.with(|state| state.panics.push((machine, text)));
                Some((future, self.shared.with(|state| state.tasks.remove(id))))
            }
        };
        drop(over);
    }

    /// Moves virtual time to the next instant at which something is due.
    fn advance(&self) -> Result<(), Stuck> {
        self.shared.with(|state| {
            let at = state.agenda.next_at().filter(|at| *at < NEVER);
            let limit = nanos(state.settings.limit);
            match at {
                None => Err(Stuck::Nothing { at: Duration::from_nanos(state.now), left: left(state) }),
                Some(at) if at > limit => {
                    Err(Stuck::Limit { limit: state.settings.limit, left: left(state) })
                }
                Some(at) => {
                    state.now = state.now.max(at);
                    while let Some(due) = state.agenda.pop(at) {
                        state.happen(due, &self.shared);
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

impl Turns {
    /// Chooses one of the ready tasks.
    fn next(&mut self) -> Option<TaskId> {
        match self.list.len() {
            0 => None,
            1 => self.list.pop(),
            len => Some(self.list.swap_remove(self.rng.below(len as u64) as usize)),
        }
    }
}

type Begun = (BoxFuture<()>, Waker, Option<usize>);

impl State {
    /// Takes a task out to poll it, unless it has ended or its machine is paused or starved.
    fn begin(&mut self, id: TaskId) -> Option<Begun> {
        let owner = self.tasks.get(id)?.machine;
        if let Some((machine, _)) = owner {
            let now = self.now;
            let owner = &mut self.machines[machine];
            if owner.paused_until > now {
                owner.held.push(id);
                return None;
            }
            let (until, delay) = owner.starved;
            if until > now && !owner.fed(id) {
                let at = now + self.rng.below(delay + 1);
                self.put(at, Due::Run(id));
                return None;
            }
        }
        let machine = owner.map(|(machine, _)| machine);
        let number = machine.map_or(NOBODY, |machine| machine as u16);
        self.record(What::Poll { task: id.place, machine: number });
        let task: &mut Task = self.tasks.get(id)?;
        task.mark.looked_at();
        Some((task.future.take()?, task.waker.clone(), machine))
    }

    /// Handles something that is due.
    fn happen(&mut self, due: Due, shared: &Shared) {
        match due {
            Due::Timer { slot, round } => {
                let waker = self.agenda.disarm(slot, round);
                self.wake(waker);
            }
            Due::Net(due) => self.net_due(due),
            Due::Run(id) => {
                if let Some((machine, _)) = self.tasks.get(id).and_then(|task| task.machine) {
                    self.machines[machine].feed(id);
                    shared.ready.push(id);
                }
            }
            Due::Resume(machine) => {
                if self.machines[machine].paused_until <= self.now {
                    let held = std::mem::take(&mut self.machines[machine].held);
                    held.into_iter().for_each(|id| shared.ready.push(id));
                }
            }
            Due::Flap(index) => self.flap(index),
        }
    }

    /// Starts a machine that is down, and returns the number of its life.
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
