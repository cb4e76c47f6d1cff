//! Holds the state that all handles to a world share, behind a single mutex.
//!
//! A world is single-threaded, so the mutex is never contended. Any use from another thread is detected and
//! fails the run.

use crate::disk::Disk;
use crate::net::Net;
use crate::rng::Rng;
use crate::task::{RunQueue, TaskId, Tasks};
use crate::time::{Event, EventQueue, NEVER, Nanos};
use crate::trace::{Mode, Trace, What};
use crate::world::Settings;
use std::cell::Cell;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

/// The wall clock time at the start of every world: 2026-01-01 00:00 UTC.
const EPOCH: Nanos = 1_767_225_600 * 1_000_000_000;

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns a unique number for the calling thread, which is cheaper to compare than a `ThreadId`.
#[inline]
fn this_thread() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    thread_local! {
        static NUMBER: Cell<u64> = const { Cell::new(0) };
    }
    NUMBER.with(|number| {
        if number.get() == 0 {
            number.set(NEXT.fetch_add(1, Relaxed));
        }
        number.get()
    })
}

/// The state shared by all handles to a world.
pub(crate) struct Shared {
    thread: u64,
    state: Mutex<State>,
    pub(crate) ready: RunQueue,
    /// Descriptions of calls from other threads.
    foreign: Mutex<Vec<String>>,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("World")
    }
}

impl Shared {
    pub(crate) fn new(seed: u64, settings: Settings, mode: Mode) -> Shared {
        let state = State::new(seed, settings, mode);
        Shared {
            thread: this_thread(),
            state: Mutex::new(state),
            ready: RunQueue::default(),
            foreign: Mutex::default(),
        }
    }

    /// Returns the virtual time since the start of the world.
    pub(crate) fn now(&self) -> Duration {
        Duration::from_nanos(self.with(|state| state.now))
    }

    /// Calls `act` with the state locked, then wakes any pending tasks after releasing the lock.
    #[inline]
    pub(crate) fn with<R>(&self, act: impl FnOnce(&mut State) -> R) -> R {
        let mut state = lock(&self.state);
        let result = act(&mut state);
        if !state.woken.is_empty() || !state.wakers_to_drop.is_empty() {
            self.release(state);
        }
        result
    }

    /// Releases the lock before waking and dropping wakers, since either can re-enter the world.
    #[inline(never)]
    fn release(&self, mut state: MutexGuard<'_, State>) {
        let mut woken = std::mem::take(&mut state.woken);
        let wakers_to_drop = std::mem::take(&mut state.wakers_to_drop);
        drop(state);
        woken.drain(..).for_each(Waker::wake);
        drop(wakers_to_drop);
        lock(&self.state).woken = woken; // reuse the allocation
    }

    /// Records a call from any thread other than the world's, which makes the run fail with
    /// [`Stuck::Foreign`](crate::Stuck::Foreign).
    #[inline]
    pub(crate) fn check_thread(&self, what: &str, machine: Option<usize>) {
        if self.thread != this_thread() {
            self.record_foreign_call(what, machine);
        }
    }

    #[cold]
    fn record_foreign_call(&self, what: &str, machine: Option<usize>) {
        let thread = std::thread::current();
        let machine_name = machine.map_or_else(|| "no machine".into(), |id| format!("n{}", id + 1));
        let text =
            format!("{what} ({machine_name}) on the thread {:?}", thread.name().unwrap_or("without a name"));
        let mut foreign = lock(&self.foreign);
        if foreign.len() < 16 && !foreign.contains(&text) {
            foreign.push(text);
        }
    }

    pub(crate) fn has_foreign_calls(&self) -> bool {
        !lock(&self.foreign).is_empty()
    }

    /// Returns descriptions of the calls made from other threads.
    pub(crate) fn foreign(&self) -> Vec<String> {
        lock(&self.foreign).clone()
    }
}

/// The state of one machine.
#[derive(Debug)]
pub(crate) struct MachineState {
    pub(crate) name: String,
    /// The incarnation number, incremented on each start. Tasks and streams of earlier incarnations are
    /// invalid.
    pub(crate) life: u32,
    pub(crate) up: bool,
    /// Whether the machine is powered off, so that its kernel does not respond to packets.
    pub(crate) silent: bool,
    pub(crate) rng: Rng,
    pub(crate) disk: Disk,
    pub(crate) next_port: u16,
    /// The virtual time and the local clock reading at the last rate change. Since then the clock has drifted
    /// by `per_mille`.
    clock: (Nanos, Nanos),
    pub(crate) per_mille: i64,
    pub(crate) wall_offset: i64,
    pub(crate) paused_until: Nanos,
    /// Runnable tasks that are deferred until the machine is resumed.
    pub(crate) held: Vec<TaskId>,
    /// The time at which CPU starvation stops, and the maximum scheduling delay until then.
    pub(crate) starved: (Nanos, Nanos),
    /// Starved tasks whose delay has elapsed.
    may_poll: Vec<TaskId>,
}

impl MachineState {
    fn new(name: &str, rng: Rng) -> MachineState {
        MachineState {
            name: name.into(),
            life: 1,
            up: true,
            silent: false,
            rng,
            disk: Disk::new(),
            next_port: 40_000,
            clock: (0, 0),
            per_mille: 0,
            wall_offset: 0,
            paused_until: 0,
            held: Vec::new(),
            starved: (0, 0),
            may_poll: Vec::new(),
        }
    }

    /// Returns the reading of the machine's monotonic clock at virtual time `now`.
    pub(crate) fn local(&self, now: Nanos) -> Nanos {
        let (from, at) = self.clock;
        at + scaled(now - from, 1000 + self.per_mille, 1000)
    }

    /// Returns the reading of the machine's wall clock at virtual time `now`.
    pub(crate) fn wall(&self, now: Nanos) -> Nanos {
        (EPOCH + self.local(now)).saturating_add_signed(self.wall_offset)
    }

    /// Returns the virtual time at which the machine's monotonic clock will reach `local`.
    pub(crate) fn virtual_time_at(&self, now: Nanos, local: Nanos) -> Nanos {
        let left = local.saturating_sub(self.local(now));
        if self.per_mille == 0 {
            return now.saturating_add(left);
        }
        let scaled = u128::from(left) * 1000 / u128::from((1000 + self.per_mille).unsigned_abs()) + 1;
        now.saturating_add(Nanos::try_from(scaled).unwrap_or(NEVER))
    }

    /// Allows a starved task to be polled once.
    pub(crate) fn allow_poll(&mut self, task: TaskId) {
        self.may_poll.push(task);
    }

    /// Returns whether a starved task may be polled now, and consumes that permission.
    pub(crate) fn may_poll(&mut self, task: TaskId) -> bool {
        let place = self.may_poll.iter().position(|known| *known == task);
        place.map(|place| self.may_poll.swap_remove(place)).is_some()
    }

    /// Changes the drift of the machine's clock.
    pub(crate) fn set_rate(&mut self, now: Nanos, per_mille: i64) {
        self.clock = (now, self.local(now));
        self.per_mille = per_mille;
    }
}

fn scaled(time: Nanos, numerator: i64, denominator: u64) -> Nanos {
    if numerator.unsigned_abs() == denominator {
        return time;
    }
    Nanos::try_from(u128::from(time) * u128::from(numerator.unsigned_abs()) / u128::from(denominator))
        .unwrap_or(NEVER)
}

/// The complete state of a world.
pub(crate) struct State {
    pub(crate) settings: Settings,
    pub(crate) now: Nanos,
    pub(crate) rng: Rng,
    pub(crate) events: EventQueue,
    pub(crate) tasks: Tasks,
    pub(crate) machines: Vec<MachineState>,
    pub(crate) net: Net,
    pub(crate) trace: Trace,
    /// Set by the nodes once a cluster has stored data. A later cluster has to be created explicitly.
    pub(crate) has_cluster: Arc<AtomicBool>,
    /// The machine and message of each task panic.
    pub(crate) panics: Vec<(Option<usize>, String)>,
    /// Wakers to wake once the lock is released.
    pub(crate) woken: Vec<Waker>,
    /// Wakers to drop once the lock is released, because their destructors can run arbitrary code.
    pub(crate) wakers_to_drop: Vec<Waker>,
}

impl State {
    fn new(seed: u64, settings: Settings, mode: Mode) -> State {
        State {
            settings,
            now: 0,
            rng: Rng::new(seed),
            events: EventQueue::default(),
            tasks: Tasks::default(),
            machines: Vec::new(),
            net: Net::default(),
            trace: Trace::new(mode),
            has_cluster: Arc::default(),
            panics: Vec::new(),
            woken: Vec::new(),
            wakers_to_drop: Vec::new(),
        }
    }

    pub(crate) fn record(&mut self, what: What) {
        self.trace.record(self.now, what);
    }

    /// Rounds a time up to the next tick.
    pub(crate) fn tick(&self, at: Nanos) -> Nanos {
        let tick = self.settings.tick.as_nanos() as Nanos;
        at.checked_next_multiple_of(tick).unwrap_or(NEVER)
    }

    /// Schedules an entry for `at`, rounded up to a tick.
    pub(crate) fn put(&mut self, at: Nanos, due: Event) {
        let at = self.tick(at);
        let tie = self.tie();
        if at < NEVER {
            self.events.put(at, tie, due);
        }
    }

    /// Returns a random tiebreaker for entries that are scheduled for the same time.
    pub(crate) fn tie(&mut self) -> u32 {
        (self.rng.next_u64() >> 32) as u32
    }

    /// Wakes a task after the lock is released.
    pub(crate) fn wake(&mut self, waker: Option<Waker>) {
        self.woken.extend(waker);
    }

    /// Returns whether this incarnation of the machine is still running.
    pub(crate) fn is_running(&self, machine: usize, life: u32) -> bool {
        self.machines[machine].up && self.machines[machine].life == life
    }

    pub(crate) fn add_machine(&mut self, name: &str) -> usize {
        let rng = self.rng.fork();
        self.machines.push(MachineState::new(name, rng));
        self.net.grow(self.machines.len(), &self.settings);
        self.machines.len() - 1
    }
}

/// Returns a machine's IP address. All machines use loopback addresses, which nodes accept without extra
/// configuration.
pub(crate) fn ip_of(machine: usize) -> IpAddr {
    let high = (machine / 250) as u8;
    let low = (machine % 250) as u8;
    IpAddr::V4(Ipv4Addr::new(127, 0, high, low + 1))
}

/// Returns the index of the machine with this address.
pub(crate) fn machine_of(ip: IpAddr, machines: usize) -> Option<usize> {
    let IpAddr::V4(ip) = ip else { return ip.is_loopback().then_some(0) };
    let [_, zero, high, low] = ip.octets();
    let machine = usize::from(high) * 250 + usize::from(low.checked_sub(1)?);
    (ip.is_loopback() && zero == 0 && machine < machines && low <= 250).then_some(machine)
}

#[cfg(test)]
mod tests {
    use super::{MachineState, ip_of, machine_of};
    use crate::rng::Rng;

    #[test]
    fn ip_addresses_map_back_to_machines() {
        for machine in [0, 1, 249, 250, 999] {
            assert_eq!(machine_of(ip_of(machine), 1000), Some(machine));
        }
        assert_eq!(machine_of(ip_of(5), 5), None);
        assert_eq!(ip_of(0).to_string(), "127.0.0.1");
    }

    #[test]
    fn drifting_clock_stays_monotonic_across_rate_changes() {
        let mut machine = MachineState::new("n1", Rng::new(1));
        assert_eq!(machine.local(1_000), 1_000);
        machine.set_rate(1_000, 10);
        assert_eq!(machine.local(2_000), 2_010);
        machine.set_rate(2_000, -10);
        assert_eq!((machine.local(2_000), machine.local(3_000)), (2_010, 3_000));
        let when = machine.virtual_time_at(3_000, 3_990);
        assert!(machine.local(when) >= 3_990 && when <= 4_001, "{when}");
    }
}
