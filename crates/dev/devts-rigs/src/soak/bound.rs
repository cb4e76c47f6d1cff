//! Implements a watchdog for simulated runs. It logs runs that are slow to make progress, and exits the
//! process if a run hangs.
//!
//! Simulated runs must not read the real clock, so a separate thread counts ticks.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const TICK: Duration = Duration::from_secs(1);
/// The number of ticks between two messages about a stalled run.
const LOG_EVERY: u32 = 30;

/// The seed, the ticks since the last progress and the virtual time of each active run, keyed by the address
/// of its virtual time.
type Runs = BTreeMap<usize, (u64, u32, Arc<AtomicU64>)>;
type Running = Arc<Mutex<Runs>>;

/// A watchdog for a set of runs. Dropping it stops the watchdog thread.
#[derive(Debug)]
pub(crate) struct Watchdog {
    running: Running,
    _stop_on_drop: Sender<()>,
}

/// A guard that keeps a run registered with the watchdog.
#[derive(Debug)]
pub(crate) struct WatchedRun {
    running: Running,
    at: Arc<AtomicU64>,
}

impl Watchdog {
    /// Starts a watchdog with a timeout of `most` seconds without progress. `name` is used in its messages.
    pub(crate) fn new(name: &'static str, most: u32) -> Watchdog {
        let (ends, end) = channel();
        let running = Running::default();
        let watched = running.clone();
        std::thread::spawn(move || {
            while end.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                let late = late(&watched, most);
                log_stalled(name, &watched);
                if let Some((seed, at)) = late {
                    give_up(name, seed, at, most);
                }
            }
        });
        Watchdog { running, _stop_on_drop: ends }
    }

    /// Registers the run with this random seed.
    pub(crate) fn register(&self, seed: u64) -> WatchedRun {
        let at = Arc::new(AtomicU64::new(0));
        lock(&self.running).insert(key(&at), (seed, 0, at.clone()));
        WatchedRun { running: self.running.clone(), at }
    }
}

impl WatchedRun {
    /// Records the run's virtual time and resets its timeout. The total duration is not limited, because it
    /// can be long on a busy machine.
    pub(crate) fn record_progress(&self, now: Duration) {
        self.at.store(now.as_millis() as u64, Relaxed);
        lock(&self.running).entry(key(&self.at)).and_modify(|(_, ticks, _)| *ticks = 0);
    }
}

impl Drop for WatchedRun {
    fn drop(&mut self) {
        lock(&self.running).remove(&key(&self.at));
    }
}

fn key(at: &Arc<AtomicU64>) -> usize {
    Arc::as_ptr(at).addr()
}

fn lock(running: &Running) -> MutexGuard<'_, Runs> {
    running.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Advances each run by one tick, and returns the lowest seed that has timed out, with its virtual time.
fn late(running: &Running, most: u32) -> Option<(u64, u64)> {
    let mut running = lock(running);
    running.values_mut().for_each(|(_, ticks, _)| *ticks += 1);
    let late = running.values().filter(|(_, ticks, _)| *ticks >= most);
    late.map(|(seed, _, at)| (*seed, at.load(Relaxed))).min()
}

fn log_stalled(name: &str, running: &Running) {
    for (seed, ticks, at) in lock(running).values().filter(|(_, ticks, _)| ticks % LOG_EVERY == 0) {
        let seconds = Duration::from_millis(at.load(Relaxed)).as_secs_f64();
        let mut out = std::io::stderr();
        // Write directly to stderr, bypassing the test harness's output capture. Errors are ignored.
        let _ignored =
            writeln!(out, "{name}: seed {seed} has been stuck at {seconds:.1} s for {ticks} s of real time");
    }
}

/// Reports a hung run and exits the process, because its thread cannot be cancelled. The message bypasses the
/// test harness's output capture.
fn give_up(name: &str, seed: u64, at: u64, most: u32) -> ! {
    let seconds = at / 1000;
    let millis = at % 1000;
    let text = format!(
        "{name}: seed {seed}, at {seconds}.{millis:03} s: the run hangs: no progress in {most} s of real time\n"
    );
    let mut out = std::io::stdout();
    let _ignored = out.write_all(text.as_bytes()).and_then(|()| out.flush());
    std::process::exit(1)
}
