//! `Connections`: bounds the connections of a server, and closes those that keep it waiting.
//!
//! Each connection takes a file descriptor. Without a bound, clients can take the last one, and the storage
//! engine then fails to open a file. A bound alone would let silent clients lock out all others, so a
//! connection that only waits for its client has a deadline, and gives way to a new one.

use crate::tally::Tally;
use devts::rt::Runtime;
use futures_util::task::AtomicWaker;
use std::future::poll_fn;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// How long a client may take to start its first request, and may pause within a request.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client may leave its connection unread while there is more to send.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// This exceeds the usual timeouts of clients and proxies, so that they close an idle connection first.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// A connection gives way only after this time, or a burst of clients would displace one another.
const GRACE: Duration = Duration::from_secs(1);
/// At the limit, each attempt closes up to `EVICTIONS` connections, and waits for their tasks to end.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(10);
const EVICTIONS: usize = 16;

/// What a connection is doing. At the limit, connections give way in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// It waits for its first request or its handshake.
    New,
    /// It waits for the next request.
    Idle,
    /// It waits for the rest of a request.
    Receiving,
    /// It has a request, a stream or a session, and never gives way.
    Busy,
}

/// The connections of one listener.
pub struct Connections {
    runtime: Arc<dyn Runtime>,
    limit: usize,
    slots: Arc<Slots>,
    evicted: Tally,
    refused: Tally,
}

type Slots = Mutex<Vec<Weak<Slot>>>;

impl Connections {
    /// Allows half of `ulimit -n`. The other half is for the cluster, the storage engine and your own code.
    pub fn new(runtime: Arc<dyn Runtime>) -> Connections {
        Connections::with_descriptors_each(runtime, 1)
    }

    /// Like [`new`](Connections::new), for connections that take this many descriptors with their socket.
    pub fn with_descriptors_each(runtime: Arc<dyn Runtime>, descriptors: usize) -> Connections {
        let slots = Arc::default();
        runtime.spawn(Box::pin(keep_closing_overdue(runtime.clone(), Arc::downgrade(&slots))));
        let limit = descriptor_limit().unwrap_or(1 << 16) / 2 / descriptors;
        Connections { runtime, limit, slots, evicted: Tally::default(), refused: Tally::default() }
    }

    /// Returns a slot for a connection that was just accepted, or `None` if it must be closed. Accept no
    /// further connection meanwhile, and keep the slot for as long as the socket.
    pub async fn admit(&self) -> Option<Arc<Slot>> {
        let deadline = Instant::now() + 2 * GRACE;
        loop {
            if let Some(slot) = self.try_admit() {
                return Some(slot);
            }
            if !self.evict() || Instant::now() > deadline {
                let limit = self.limit;
                self.refused.count(format_args!(
                    "refused a client, because all {limit} connections are in use: raise `ulimit -n`"
                ));
                return None;
            }
            self.runtime.sleep(ATTEMPT_INTERVAL).await;
        }
    }

    fn try_admit(&self) -> Option<Arc<Slot>> {
        let mut slots = lock(&self.slots);
        if slots.len() >= self.limit {
            slots.retain(|slot| slot.strong_count() > 0);
        }
        let slot = (slots.len() < self.limit).then(|| Arc::new(Slot::new()))?;
        slots.push(Arc::downgrade(&slot));
        Some(slot)
    }

    /// Closes the connections that have waited longest for their clients. Returns whether any is waiting.
    fn evict(&self) -> bool {
        let states = open(&self.slots).into_iter().map(|slot| (*lock(&slot.state), slot.clone()));
        let mut waiting = Vec::from_iter(states.filter(|(state, _)| state.phase != Phase::Busy));
        waiting.sort_by_key(|(state, _)| (state.phase, state.since));
        let due = waiting.iter().filter(|(state, _)| state.since.elapsed() >= GRACE).take(EVICTIONS);
        for (_, slot) in due {
            if slot.close() {
                let limit = self.limit;
                self.evicted.count(format_args!(
                    "closed an idle connection for a new one, because `ulimit -n` allows only {limit}"
                ));
            }
        }
        !waiting.is_empty()
    }
}

async fn keep_closing_overdue(runtime: Arc<dyn Runtime>, slots: Weak<Slots>) {
    while let Some(open) = slots.upgrade().map(|slots| open(&slots)) {
        for slot in open {
            if lock(&slot.state).is_overdue() {
                slot.close();
            }
        }
        runtime.sleep(Duration::from_secs(1)).await;
    }
}

fn open(slots: &Slots) -> Vec<Arc<Slot>> {
    let mut slots = lock(slots);
    slots.retain(|slot| slot.strong_count() > 0);
    slots.iter().filter_map(Weak::upgrade).collect()
}

/// The place of one connection among the [`Connections`].
pub struct Slot {
    state: Mutex<State>,
    is_closed: AtomicBool,
    waker: AtomicWaker,
}

#[derive(Clone, Copy)]
struct State {
    phase: Phase,
    since: Instant,
    /// Since when a write has been waiting for the client to read.
    blocked_since: Option<Instant>,
}

impl State {
    fn is_overdue(&self) -> bool {
        let timeout = match self.phase {
            Phase::New | Phase::Receiving => REQUEST_TIMEOUT,
            Phase::Idle => IDLE_TIMEOUT,
            Phase::Busy => Duration::MAX,
        };
        self.since.elapsed() > timeout || self.blocked_since.is_some_and(|at| at.elapsed() > WRITE_TIMEOUT)
    }
}

impl Slot {
    fn new() -> Slot {
        let state = Mutex::new(State { phase: Phase::New, since: Instant::now(), blocked_since: None });
        Slot { state, is_closed: AtomicBool::new(false), waker: AtomicWaker::new() }
    }

    /// Starts a phase and its deadline, unless the connection is in that phase already.
    pub fn enter(&self, phase: Phase) {
        let mut state = lock(&self.state);
        if state.phase != phase {
            state.phase = phase;
            state.since = Instant::now();
        }
    }

    /// Fails if the connection must close, and otherwise wakes the task once it must. Call this before each
    /// read and write, or else wait for [`closed`](Slot::closed).
    pub fn check(&self, cx: &Context<'_>) -> io::Result<()> {
        self.waker.register(cx.waker());
        if self.is_closed.load(SeqCst) {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the client has kept the server waiting"));
        }
        Ok(())
    }

    /// Waits until the connection must close, and returns why.
    pub async fn closed(&self) -> io::Error {
        poll_fn(|cx| self.check(cx).err().map_or(Poll::Pending, Poll::Ready)).await
    }

    /// Passes on the result of a write, and notes whether the client is reading.
    pub fn after_write<T>(&self, result: Poll<T>) -> Poll<T> {
        let mut state = lock(&self.state);
        if result.is_pending() {
            state.blocked_since.get_or_insert_with(Instant::now);
        } else if state.blocked_since.take().is_some() && state.phase == Phase::Idle {
            state.since = Instant::now(); // the last response is still being sent
        }
        result
    }

    /// Returns whether the connection was still open.
    fn close(&self) -> bool {
        let was_closed = self.is_closed.swap(true, SeqCst);
        self.waker.wake();
        !was_closed
    }
}

#[cfg(unix)]
fn descriptor_limit() -> Option<usize> {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current?.try_into().ok()
}

#[cfg(not(unix))]
fn descriptor_limit() -> Option<usize> {
    None
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no code panics while it holds the lock")
}
