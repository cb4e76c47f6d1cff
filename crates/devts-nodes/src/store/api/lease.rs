//! `Lease`: what the work of a lease can do with it.

use crate::store::error::StoreError;
use crate::store::lease::renew::HeldLease;
use crate::store::machine::Machine;
use std::marker::PhantomData;

/// A lease that this node has. The work gets it.
#[derive(Debug)]
pub struct Lease<M: Machine = ()> {
    held: HeldLease,
    machine: PhantomData<fn() -> M>,
}

impl<M: Machine> Clone for Lease<M> {
    fn clone(&self) -> Lease<M> {
        Lease::new(self.held.clone())
    }
}

impl<M: Machine> Lease<M> {
    pub(super) fn new(held: HeldLease) -> Lease<M> {
        Lease { held, machine: PhantomData }
    }

    /// A number that is greater than those of all earlier holders.
    ///
    /// Give it to what the work changes, such as a database, and let that refuse smaller numbers than it has seen. A process that was paused can
    /// still send what it was about to send, after another one has got the lease.
    pub fn fence(&self) -> u64 {
        self.held.fence()
    }

    /// Whether the lease is still valid.
    ///
    /// After a jump of the wall clock by about the duration of the lease, the machine may have been suspended. Then this is false until the lease
    /// has been renewed. That happens at once, so ask again a second later before you give up.
    pub fn is_valid(&self) -> bool {
        self.held.is_valid()
    }

    /// Gives the lease back on purpose, so that another node can take it at once. The work is dropped at its next `.await`, as after a loss of the lease.
    /// This node competes again after a second, or up to a minute if that repeats.
    pub fn give_up(&self) {
        self.held.give_up();
    }

    /// Whether this is the first call with this number or a greater one, on any node that has had the lease. For jobs that must not run twice:
    /// number them, such as with the hour.
    ///
    /// If the node fails after this has returned true, nobody runs the job with this number. A call that is cancelled can be repeated. After a
    /// number that is too great, such as one from a clock that was ahead, the job runs again with greater ones, or after
    /// [`renumber`](crate::store::LeaseBuilder::renumber).
    ///
    /// # Errors
    /// `LeaseLost` if another node may have the lease.
    pub async fn once(&self, number: u64) -> Result<bool, StoreError> {
        self.held.once(number).await
    }

    /// Runs a closure that blocks, on a thread for such work. No other node gets the lease before it has returned, even if the work that waits
    /// for it is dropped.
    ///
    /// A node that stops does not wait for it: then the lease ends when its duration is over. So a closure that can take longer must ask
    /// [`is_valid`](Lease::is_valid) between its steps.
    ///
    /// # Errors
    /// `LeaseLost` if the lease is no longer valid, and `Stopped`. The closure has not run then.
    pub async fn unblock<T, F>(&self, closure: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        self.held.unblock(closure).await
    }
}
