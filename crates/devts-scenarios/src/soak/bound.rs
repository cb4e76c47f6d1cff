//! Limits the real time in which a run makes no progress. A run that hangs ends the process with a message, and a slow one prints where it is.
//!
//! A thread counts ticks, since simulated runs cannot read real time.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const TICK: Duration = Duration::from_secs(1);
/// The number of ticks between two progress messages of a run.
const TELLS: u32 = 30;

/// The current runs, by the address of their progress value.
type Runs = BTreeMap<usize, (u64, u32, Arc<AtomicU64>)>;
type Running = Arc<Mutex<Runs>>;

/// The limit for all runs that begin while it exists.
#[derive(Debug)]
pub(crate) struct Bound {
    running: Running,
    _ends_the_watch: Sender<()>,
}

/// A limited run. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Bounded {
    running: Running,
    at: Arc<AtomicU64>,
}

impl Bound {
    /// Allows runs `most` seconds without progress. `name` appears in the messages.
    pub(crate) fn new(name: &'static str, most: u32) -> Bound {
        let (ends, end) = channel();
        let running = Running::default();
        let watched = running.clone();
        std::thread::spawn(move || {
            while end.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                let late = late(&watched, most);
                tell(name, &watched);
                if let Some((seed, at)) = late {
                    give_up(name, seed, at, most);
                }
            }
        });
        Bound { running, _ends_the_watch: ends }
    }

    /// Begins a run with this random seed.
    pub(crate) fn begins(&self, seed: u64) -> Bounded {
        let at = Arc::new(AtomicU64::new(0));
        lock(&self.running).insert(key(&at), (seed, 0, at.clone()));
        Bounded { running: self.running.clone(), at }
    }
}

impl Bounded {
    /// Records the virtual time of the run. On a busy machine the whole run may take long, so the limit begins anew.
    pub(crate) fn is_at(&self, now: Duration) {
        self.at.store(now.as_millis() as u64, Relaxed);
        lock(&self.running).entry(key(&self.at)).and_modify(|(_, ticks, _)| *ticks = 0);
    }
}

impl Drop for Bounded {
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

/// Counts a tick since the last progress, and returns the smallest seed that has exceeded its limit.
fn late(running: &Running, most: u32) -> Option<(u64, u64)> {
    let mut running = lock(running);
    running.values_mut().for_each(|(_, ticks, _)| *ticks += 1);
    let late = running.values().filter(|(_, ticks, _)| *ticks >= most);
    late.map(|(seed, _, at)| (*seed, at.load(Relaxed))).min()
}

fn tell(name: &str, running: &Running) {
    for (seed, ticks, at) in lock(running).values().filter(|(_, ticks, _)| ticks % TELLS == 0) {
        let seconds = Duration::from_millis(at.load(Relaxed)).as_secs_f64();
        let mut out = std::io::stderr();
        // Written past the test harness, which would hold it back. A closed stderr is ignored.
        let _told = writeln!(out, "{name}: seed {seed} is at {seconds:.1} s for {ticks} s of real time");
    }
}

/// Ends the process, since a hanging thread cannot be stopped. Writes past the test harness, which would hold the text back.
fn give_up(name: &str, seed: u64, at: u64, most: u32) -> ! {
    let (seconds, millis) = (at / 1000, at % 1000);
    let text = format!(
        "{name}: seed {seed}, at {seconds}.{millis:03} s: the run hangs: no progress in {most} s of real time\n"
    );
    let mut out = std::io::stdout();
    let _told = out.write_all(text.as_bytes()).and_then(|()| out.flush());
    std::process::exit(1)
}
