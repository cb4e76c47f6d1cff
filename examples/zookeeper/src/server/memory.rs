//! Bounds the bytes in flight of all connections together.
//!
//! Requests and responses have separate budgets, for which connections wait in turn. They cannot deadlock:
//!
//! - A packet is reserved as a whole, before it is read or kept.
//! - A connection waits for the budget of responses only while it holds none of it. Those that do hold some
//!   wait only for the store and for their clients, and both waits have a deadline.
//! - While a connection waits for the budget of requests, it keeps completing its earlier ones.

use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The store makes several copies of a write, so this is the smaller budget.
const REQUEST_BYTES: usize = 16 << 20;
const RESPONSE_BYTES: usize = 64 << 20;
/// What each connection has for itself in each direction, so that small packets never wait for large ones.
const OWN_BYTES: usize = 32 << 10;

/// Dropping it returns its bytes.
pub(super) type Reservation = OwnedSemaphorePermit;

/// What the connections of an instance share.
#[derive(Clone)]
pub(super) struct Budgets {
    requests: Arc<Semaphore>,
    responses: Arc<Semaphore>,
}

impl Budgets {
    pub(super) fn new() -> Budgets {
        Budgets {
            requests: Arc::new(Semaphore::new(REQUEST_BYTES)),
            responses: Arc::new(Semaphore::new(RESPONSE_BYTES)),
        }
    }

    pub(super) fn for_requests(&self) -> Allowance {
        Allowance::new(&self.requests)
    }

    pub(super) fn for_responses(&self) -> Allowance {
        Allowance::new(&self.responses)
    }
}

/// One connection's access to a budget.
#[derive(Clone)]
pub(super) struct Allowance {
    own: Arc<Semaphore>,
    shared: Arc<Semaphore>,
}

impl Allowance {
    fn new(shared: &Arc<Semaphore>) -> Allowance {
        Allowance { own: Arc::new(Semaphore::new(OWN_BYTES)), shared: shared.clone() }
    }

    pub(super) fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let take = |budget: &Arc<Semaphore>| budget.clone().try_acquire_many_owned(bytes as u32).ok();
        take(&self.own).or_else(|| take(&self.shared))
    }

    /// The wait ends at the latest when the session expires, because nothing renews it meanwhile.
    pub(super) async fn reserve(&self, bytes: usize) -> Reservation {
        let reserved = tokio::select! {
            biased;
            own = self.own.clone().acquire_many_owned(bytes as u32), if bytes <= OWN_BYTES => own,
            shared = self.shared.clone().acquire_many_owned(bytes as u32) => shared,
        };
        reserved.expect("no budget is ever closed")
    }
}
