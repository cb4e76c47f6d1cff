//! Lends the state of a machine to the tasks that read it locally, so that they need no turn.
//!
//! A `Machine` need not be `Sync`, so one task reads at a time, and any other one queues its read. A loan is
//! short, and only a turn that has emptied that queue renews it. A task that reads in a loop therefore still
//! yields, and an overload still reaches the queue that refuses it.
//!
//! The loan ends as soon as the node accesses the state, so no reader sees a batch half applied.

use super::erased::AnyMachine;
use crate::support::sync::lock;
use std::cell::OnceCell;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

const MAX_TIME: Duration = Duration::from_micros(500);
/// Simulated time stands still while a task reads, so the reads are limited too.
const MAX_READS: u32 = 256;

/// Where the handles of a node find the state while it is lent.
#[derive(Default)]
pub(crate) struct LoanSlot(Mutex<Option<Loan>>);

struct Loan {
    state: Box<dyn AnyMachine>,
    until: Duration,
    reads_left: u32,
}

/// The access of one read to a lent state.
pub(crate) struct Borrowed<'a>(MutexGuard<'a, Option<Loan>>);

impl Borrowed<'_> {
    pub(crate) fn get(&self) -> &dyn AnyMachine {
        &*self.0.as_ref().expect("only a loan is borrowed").state
    }
}

/// Why a read has to queue.
pub(crate) enum Unavailable {
    /// The node or another task has the state, or the loan has expired without a read.
    NotLent,
    /// Tasks have read the state until the loan ran out.
    UsedUp,
}

impl LoanSlot {
    /// Returns the state if it is available. This never blocks.
    pub(crate) fn try_borrow(&self, now: Duration) -> Result<Borrowed<'_>, Unavailable> {
        let mut slot = self.0.try_lock().map_err(|_| Unavailable::NotLent)?;
        let loan = slot.as_mut().ok_or(Unavailable::NotLent)?;
        if now >= loan.until || loan.reads_left == 0 {
            return Err(if loan.reads_left < MAX_READS { Unavailable::UsedUp } else { Unavailable::NotLent });
        }
        loan.reads_left -= 1;
        Ok(Borrowed(slot))
    }
}

impl fmt::Debug for LoanSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoanSlot").finish_non_exhaustive()
    }
}

/// The state of a machine. Dereferencing it ends a loan.
pub(crate) struct LendableState {
    /// Empty while the state is in `slot`.
    state: OnceCell<Box<dyn AnyMachine>>,
    slot: Option<Arc<LoanSlot>>,
}

impl LendableState {
    pub(super) fn new(state: Box<dyn AnyMachine>) -> LendableState {
        LendableState { state: state.into(), slot: None }
    }

    pub(super) fn lend(&mut self, slot: impl FnOnce() -> Arc<LoanSlot>, now: Duration) {
        if let Some(state) = self.state.take() {
            let loan = Loan { state, until: now + MAX_TIME, reads_left: MAX_READS };
            *lock(&self.slot.get_or_insert_with(slot).0) = Some(loan);
        }
    }

    /// Ends a loan. This waits for a read in progress, as it would if that were a turn.
    pub(super) fn reclaim(&self) -> &(dyn AnyMachine + 'static) {
        let take_back = || self.slot.as_ref().and_then(|slot| lock(&slot.0).take());
        &**self.state.get_or_init(|| take_back().expect("the state is lent").state)
    }
}

impl Deref for LendableState {
    type Target = dyn AnyMachine;

    fn deref(&self) -> &Self::Target {
        self.reclaim()
    }
}

impl DerefMut for LendableState {
    fn deref_mut(&mut self) -> &mut Self::Target {
        self.reclaim();
        &mut **self.state.get_mut().expect("the state was just reclaimed")
    }
}

impl Drop for LendableState {
    fn drop(&mut self) {
        self.reclaim(); // or the handles would keep the state of a stopped node in memory
    }
}
