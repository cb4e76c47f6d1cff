//! `Ownership`: a lease that this node holds or is acquiring. It is shared by the work, the renewals and the
//! graceful shutdown of the node.

use super::grant::{Grant, Plan};
use crate::store::storage::map::{Versioned, Write};
use devts::Cluster;
use futures_util::task::AtomicWaker;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// A new owner gets this time for numbers that are done already.
const CATCH_UP: Duration = Duration::from_secs(10);

/// Both clocks of a machine. While it is suspended, one of them may stand still.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Moment {
    pub(crate) now: Duration,
    pub(crate) wall: Duration,
}

impl Moment {
    pub(crate) fn of(node: &Cluster) -> Moment {
        Moment { now: node.now(), wall: node.wall() }
    }

    /// The longest time that can have passed since an earlier moment: the machine may have been suspended for as long as its clocks differ.
    pub(crate) fn since(self, earlier: Moment) -> Duration {
        let difference = (self.wall + earlier.now).abs_diff(earlier.wall + self.now);
        self.now.saturating_sub(earlier.now) + difference
    }
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Ownership {
    pub(crate) key: String,
    /// How long the lease is valid without a renewal.
    pub(crate) duration: Duration,
    /// A random number. No other holder has the same.
    pub(crate) holder: [u8; 8],
    inside: Mutex<Inside>,
    is_stopping: AtomicBool,
    is_given_up: AtomicBool,
    /// Of the task that runs the work and renews the lease.
    pub(crate) waker: AtomicWaker,
}

#[derive(Debug, Default)]
struct Inside {
    /// What this holder last wrote.
    grant: Grant,
    /// Whether the map may have a grant of this holder.
    may_have: bool,
    /// That of the schedule, which the map gets with the next renewal.
    plan: Plan,
    /// The last known version of the lease's key.
    version: u64,
    /// When the last renewal was sent. The lease is valid from there.
    renewed: Moment,
    /// The last number of `once` whose caller knows that it is the first. The map has a greater one after a call that was cancelled.
    answered: Option<(u64, u64)>,
    /// While `once` is called only with numbers below the last one.
    skipped: Option<Skipped>,
    /// The work, the closures of `unblock`, and an attempt of a schedule. Without any the lease has ended for good.
    running: u32,
}

/// A number of `once` that is below the last one.
#[derive(Debug)]
struct Skipped {
    number: u64,
    since: Duration,
    is_logged: bool,
}

/// The work of a lease runs, or a closure of [`Lease::unblock`](crate::store::Lease::unblock).
#[derive(Debug)]
pub(crate) struct Running(Arc<Ownership>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.lock().running -= 1;
        self.0.waker.wake();
    }
}

impl Ownership {
    pub(crate) fn new(key: String, duration: Duration, holder: u64) -> Ownership {
        let (inside, is_stopping, is_given_up, waker) = Default::default();
        Ownership {
            key,
            duration,
            holder: holder.max(1).to_le_bytes(),
            inside,
            is_stopping,
            is_given_up,
            waker,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inside> {
        self.inside.lock().unwrap_or_else(PoisonError::into_inner)
    }

    // ---- getting the lease, and giving it back -------------------------------------------------------------------

    /// This grant is about to be written.
    pub(crate) fn attempt(&self, grant: Grant) {
        let mut inside = self.lock();
        (inside.answered, inside.plan, inside.grant, inside.may_have) = (grant.once, grant.plan, grant, true);
    }

    /// The map has no grant of this holder, and will not get one.
    pub(crate) fn has_none(&self) {
        self.lock().may_have = false;
    }

    pub(crate) fn may_have(&self) -> bool {
        self.lock().may_have
    }

    /// This node has the lease: the map has the grant, in this version. It was sent at `renewed`.
    pub(crate) fn hold(self: &Arc<Ownership>, grant: Grant, version: u64, renewed: Moment) -> Running {
        self.attempt(Grant { fence: version, ..grant });
        let mut inside = self.lock();
        (inside.version, inside.renewed, inside.running) = (version, renewed, 1);
        Running(self.clone())
    }

    /// Begins a closure, unless the lease may already have been given back.
    pub(crate) fn begin_closure(self: &Arc<Ownership>) -> Option<Running> {
        let mut inside = self.lock();
        if inside.running == 0 {
            return None;
        }
        inside.running += 1;
        Some(Running(self.clone()))
    }

    /// Ends the work. [`has_ended`](Ownership::has_ended) follows.
    pub(crate) fn stop(&self) {
        self.is_stopping.store(true, SeqCst);
        self.waker.wake();
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(SeqCst)
    }

    /// Ends the work, for this holder does not want the lease.
    pub(crate) fn give_up(&self) {
        self.is_given_up.store(true, SeqCst);
        self.waker.wake();
    }

    pub(crate) fn is_given_up(&self) -> bool {
        self.is_given_up.load(SeqCst)
    }

    /// Whether no work runs, and all its closures have returned.
    pub(crate) fn has_ended(&self) -> bool {
        self.lock().running == 0
    }

    /// The write that gives the lease back, if this node may have it, and the version that it replaces. A number of `once` that no caller knows is free again.
    pub(crate) fn release(&self) -> Option<(Write, u64)> {
        let inside = self.lock();
        let grant = Grant { once: inside.answered, plan: inside.plan, ..inside.grant.clone() };
        inside.may_have.then(|| (grant.release(self.key.clone()), inside.version))
    }

    // ---- while this node has it ----------------------------------------------------------------------------------

    pub(crate) fn fence(&self) -> u64 {
        self.lock().grant.fence
    }

    pub(crate) fn last_number(&self) -> Option<u64> {
        self.lock().grant.once.map(|(number, _)| number)
    }

    pub(crate) fn renewed(&self) -> Moment {
        self.lock().renewed
    }

    /// The next renewal, maybe with a new number of `once`, and the version that it replaces.
    pub(crate) fn renewal(&self, sent: Moment, number: Option<u64>) -> (Grant, u64) {
        let inside = self.lock();
        let before = &inside.grant;
        let new = number.filter(|number| before.once.is_none_or(|(last, _)| last < *number));
        let once = new.map(|number| (number, u64::from_le_bytes(self.holder))).or(before.once);
        let renewed = sent.wall.as_millis() as u64;
        (Grant { once, renewed, plan: inside.plan, ..before.clone() }, inside.version)
    }

    pub(crate) fn plan(&self) -> Plan {
        self.lock().plan
    }

    /// The next owner of the lease, and people, see this soon.
    pub(crate) fn set_plan(&self, plan: Plan) {
        self.lock().plan = plan;
        self.waker.wake();
    }

    /// Whether the map has an earlier plan.
    pub(crate) fn has_news(&self) -> bool {
        let inside = self.lock();
        inside.plan != inside.grant.plan
    }

    /// Learns what the map has. Returns whether this holder has the lease there.
    pub(crate) fn sees(&self, found: &Versioned) -> bool {
        let grant = Grant::read(found).ok().filter(|grant| grant.holder == self.holder);
        grant.map(|grant| self.learn(found.version, grant)).is_some()
    }

    /// The map has this grant of the same holder, in this version.
    pub(crate) fn learn(&self, version: u64, grant: Grant) {
        let mut inside = self.lock();
        if version > inside.version {
            if grant.once.is_none() {
                inside.answered = None; // the numbers begin anew
            }
            (inside.version, inside.grant) = (version, grant);
        }
    }

    /// A renewal that was sent at this time has succeeded.
    pub(crate) fn extend(&self, sent: Moment) {
        let mut inside = self.lock();
        if sent.now > inside.renewed.now {
            inside.renewed = sent;
        }
    }

    /// Whether a caller of `once` is the first with its number, and the greatest number of all. `None` if the map has none as great.
    ///
    /// An earlier caller may have written the number, and been cancelled before it knew that.
    pub(crate) fn number(&self, number: u64, now: Duration) -> Option<bool> {
        let mut inside = self.lock();
        let done = inside.grant.once.filter(|(last, _)| *last >= number && inside.running > 0)?;
        let is_first = done.0 == number && inside.answered != Some(done);
        if is_first {
            inside.answered = Some(done);
        }
        if number == done.0 {
            inside.skipped = None;
        } else {
            inside.skipped.get_or_insert(Skipped { number, since: now, is_logged: false });
        }
        Some(is_first)
    }

    /// A skipped number that the log has yet to mention, and the last one. An owner that looks at earlier numbers first reaches the last one soon.
    pub(crate) fn skipped(&self, now: Duration) -> Option<(u64, u64)> {
        let mut inside = self.lock();
        let (last, _) = inside.grant.once?;
        let skipped = inside.skipped.as_mut().filter(|skipped| now >= skipped.since + CATCH_UP)?;
        (!std::mem::replace(&mut skipped.is_logged, true)).then_some((skipped.number, last))
    }
}
