//! `Ownership`: a lease that this node holds or is acquiring. It is shared by the work, the renewals and the
//! graceful shutdown of the node.

use super::grant::{Grant, Plan};
use crate::storage::map::{Versioned, Write};
use crate::support::sync::lock;
use devts::Cluster;
use futures_util::task::AtomicWaker;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// How long `once` may reject old numbers before that is logged. A new holder often replays a few of them
/// while it catches up.
const CATCH_UP: Duration = Duration::from_secs(10);

/// A reading of the monotonic clock and the wall clock. One of them may stop while the host is suspended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClockReading {
    pub(crate) monotonic: Duration,
    pub(crate) wall: Duration,
}

impl ClockReading {
    pub(crate) fn of(node: &Cluster) -> ClockReading {
        ClockReading { monotonic: node.now(), wall: node.wall() }
    }

    /// Returns an upper bound for the time since `earlier`. Any divergence of the two clocks is counted as
    /// time spent suspended.
    pub(crate) fn since(self, earlier: ClockReading) -> Duration {
        let difference = (self.wall + earlier.monotonic).abs_diff(earlier.wall + self.monotonic);
        self.monotonic.saturating_sub(earlier.monotonic) + difference
    }
}

/// The local state of one acquisition of a lease.
#[derive(Debug)]
pub(crate) struct Ownership {
    pub(crate) key: String,
    /// How long the lease is valid without a renewal.
    pub(crate) duration: Duration,
    /// A random id that identifies this acquisition in the grant. Never all zeros.
    pub(crate) holder: [u8; 8],
    state: Mutex<State>,
    is_stopping: AtomicBool,
    is_given_up: AtomicBool,
    /// Wakes the task that runs the work and renews the lease.
    pub(crate) waker: AtomicWaker,
}

#[derive(Debug, Default)]
struct State {
    /// The latest grant that this holder has written, or has seen with its own id.
    grant: Grant,
    /// Whether the map may contain a grant of this holder, which would have to be released.
    may_have_grant: bool,
    /// The schedule's current plan, which the next renewal publishes.
    plan: Plan,
    /// The last known version of the lease's key.
    version: u64,
    /// When the last successful renewal was sent. The lease duration counts from this moment.
    renewed: ClockReading,
    /// The last `once` number for which a caller has received `true`. After a cancelled call, the grant has a
    /// greater one.
    acknowledged_once: Option<(u64, u64)>,
    /// Set while `once` is being called only with numbers below the last committed one.
    skipped: Option<Skipped>,
    /// The number of [`LeaseGuard`]s. Once it has dropped to 0 it never rises again, because the lease may
    /// have been released.
    running: u32,
}

/// A number that `once` has rejected because a greater one was already committed.
#[derive(Debug)]
struct Skipped {
    number: u64,
    since: Duration,
    is_logged: bool,
}

/// A guard that prevents the release of a lease. The work, each closure of
/// [`Lease::unblock`](crate::Lease::unblock) and each attempt of a schedule holds one.
#[derive(Debug)]
pub(crate) struct LeaseGuard(Arc<Ownership>);

impl Drop for LeaseGuard {
    fn drop(&mut self) {
        self.0.lock().running -= 1;
        self.0.waker.wake();
    }
}

impl Ownership {
    pub(crate) fn new(key: String, duration: Duration, holder: u64) -> Ownership {
        Ownership {
            key,
            duration,
            holder: holder.max(1).to_le_bytes(),
            state: Mutex::default(),
            is_stopping: AtomicBool::new(false),
            is_given_up: AtomicBool::new(false),
            waker: AtomicWaker::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    // ---- acquiring and releasing ----

    /// Records a grant before it is written, so that it is released even if the outcome of the write is never
    /// known.
    pub(crate) fn record_pending_grant(&self, grant: Grant) {
        let mut state = self.lock();
        state.acknowledged_once = grant.once;
        state.plan = grant.plan;
        state.grant = grant;
        state.may_have_grant = true;
    }

    /// Records that the map contains no grant of this holder, and that none is in flight.
    pub(crate) fn clear_grant(&self) {
        self.lock().may_have_grant = false;
    }

    pub(crate) fn may_have_grant(&self) -> bool {
        self.lock().may_have_grant
    }

    /// Records that the lease was acquired with this version, by a write that was sent at `renewed`. Returns
    /// the guard for the work.
    pub(crate) fn hold(
        self: &Arc<Ownership>,
        grant: Grant,
        version: u64,
        renewed: ClockReading,
    ) -> LeaseGuard {
        self.record_pending_grant(Grant { fence: version, ..grant });
        let mut state = self.lock();
        state.version = version;
        state.renewed = renewed;
        state.running = 1;
        LeaseGuard(self.clone())
    }

    /// Returns another guard, or `None` if the lease may already have been released. The check and the
    /// increment share one lock, so they cannot race with the release.
    pub(crate) fn try_retain(self: &Arc<Ownership>) -> Option<LeaseGuard> {
        let mut state = self.lock();
        if state.running == 0 {
            return None;
        }
        state.running += 1;
        Some(LeaseGuard(self.clone()))
    }

    /// Signals that the node is stopping. [`has_ended`](Ownership::has_ended) becomes true once the work has
    /// been dropped.
    pub(crate) fn stop(&self) {
        self.is_stopping.store(true, SeqCst);
        self.waker.wake();
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(SeqCst)
    }

    /// Signals that the work has given up the lease.
    pub(crate) fn give_up(&self) {
        self.is_given_up.store(true, SeqCst);
        self.waker.wake();
    }

    pub(crate) fn is_given_up(&self) -> bool {
        self.is_given_up.load(SeqCst)
    }

    /// Returns whether the work has ended and all its blocking closures have returned.
    pub(crate) fn has_ended(&self) -> bool {
        self.lock().running == 0
    }

    /// Returns the write that releases the lease and the last known version, unless there is nothing to
    /// release.
    ///
    /// The write rolls back a `once` number that was committed but never returned to a caller, so the next
    /// holder can claim it.
    pub(crate) fn release(&self) -> Option<(Write, u64)> {
        let state = self.lock();
        let grant = Grant { once: state.acknowledged_once, plan: state.plan, ..state.grant.clone() };
        state.may_have_grant.then(|| (grant.release(self.key.clone()), state.version))
    }

    // ---- while the lease is held ----

    pub(crate) fn fence(&self) -> u64 {
        self.lock().grant.fence
    }

    pub(crate) fn last_number(&self) -> Option<u64> {
        self.lock().grant.once.map(|(number, _)| number)
    }

    pub(crate) fn renewed(&self) -> ClockReading {
        self.lock().renewed
    }

    /// Returns the grant for the next renewal, optionally with a new `once` number, and the version that it
    /// must replace.
    pub(crate) fn renewal(&self, sent: ClockReading, number: Option<u64>) -> (Grant, u64) {
        let state = self.lock();
        let before = &state.grant;
        let new = number.filter(|number| before.once.is_none_or(|(last, _)| last < *number));
        let once = new.map(|number| (number, u64::from_le_bytes(self.holder))).or(before.once);
        let renewed = sent.wall.as_millis() as u64;
        (Grant { once, renewed, plan: state.plan, ..before.clone() }, state.version)
    }

    pub(crate) fn plan(&self) -> Plan {
        self.lock().plan
    }

    /// Sets the plan, and triggers a renewal that publishes it to the next holder and to operators.
    pub(crate) fn set_plan(&self, plan: Plan) {
        self.lock().plan = plan;
        self.waker.wake();
    }

    /// Returns whether the plan has changed since the last renewal.
    pub(crate) fn has_new_plan(&self) -> bool {
        let state = self.lock();
        state.plan != state.grant.plan
    }

    /// Adopts a stored grant if it belongs to this holder, and returns whether it does.
    pub(crate) fn adopt_if_ours(&self, found: &Versioned) -> bool {
        let grant = Grant::read(found).ok().filter(|grant| grant.holder == self.holder);
        grant.map(|grant| self.adopt_grant(found.version, grant)).is_some()
    }

    /// Adopts a grant of this holder, unless a later version is already known. Concurrent renewals can
    /// complete out of order.
    pub(crate) fn adopt_grant(&self, version: u64, grant: Grant) {
        let mut state = self.lock();
        if version > state.version {
            if grant.once.is_none() {
                state.acknowledged_once = None; // `renumber` has reset the numbers
            }
            state.version = version;
            state.grant = grant;
        }
    }

    /// Extends the lease after a successful renewal that was sent at `sent`. It is never shortened.
    pub(crate) fn extend(&self, sent: ClockReading) {
        let mut state = self.lock();
        if sent.monotonic > state.renewed.monotonic {
            state.renewed = sent;
        }
    }

    /// Returns the result of `once` for this number, or `None` if the number has yet to be committed or the
    /// lease has ended.
    ///
    /// The result is `true` exactly once per committed number. It goes to the first caller that gets here,
    /// which need not be the one that wrote the number, since that one may have been cancelled.
    pub(crate) fn once_result(&self, number: u64, now: Duration) -> Option<bool> {
        let mut state = self.lock();
        let done = state.grant.once.filter(|(last, _)| *last >= number && state.running > 0)?;
        let is_first = done.0 == number && state.acknowledged_once != Some(done);
        if is_first {
            state.acknowledged_once = Some(done);
        }
        if number == done.0 {
            state.skipped = None;
        } else {
            state.skipped.get_or_insert(Skipped { number, since: now, is_logged: false });
        }
        Some(is_first)
    }

    /// Returns a rejected number that should be logged, and the last committed one. Each episode is reported
    /// once, and only after [`CATCH_UP`].
    pub(crate) fn skipped(&self, now: Duration) -> Option<(u64, u64)> {
        let mut state = self.lock();
        let (last, _) = state.grant.once?;
        let skipped = state.skipped.as_mut().filter(|skipped| now >= skipped.since + CATCH_UP)?;
        (!std::mem::replace(&mut skipped.is_logged, true)).then_some((skipped.number, last))
    }
}
