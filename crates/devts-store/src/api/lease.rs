//! `Lease`: the handle to a held lease that is passed to the work.

use crate::error::StoreError;
use crate::lease::renew::HeldLease;
use crate::machine::Machine;
use std::marker::PhantomData;

/// A lease that this node has acquired. It is passed to the closure of
/// [`LeaseBuilder::spawn`](crate::LeaseBuilder::spawn) or
/// [`Schedule::spawn`](crate::Schedule::spawn).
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

    /// Returns the fencing token: a number that is greater than that of every previous holder.
    ///
    /// A process that was paused can still send a request after another node has acquired the lease. To guard
    /// against that, send the token with each request, and make the receiver (such as a database) reject
    /// tokens lower than the highest it has seen.
    ///
    /// The token also protects against a virtual machine that is suspended together with its clocks. After it
    /// resumes, the work continues until the next renewal fails, for at most the lease duration.
    pub fn fence(&self) -> u64 {
        self.held.fence()
    }

    /// Returns whether the lease is still valid.
    ///
    /// If the wall clock jumps by about the lease duration or more, the host may have been suspended. This
    /// then returns `false` until the lease is renewed. The renewal starts immediately, so check again a
    /// second later before you give up.
    pub fn is_valid(&self) -> bool {
        self.held.is_valid()
    }

    /// Releases the lease, so that another node can acquire it immediately.
    ///
    /// The work is dropped at its next `.await`, as if the lease had been lost. This node competes again
    /// after a backoff, which starts at one second and grows to a minute if the lease is given up repeatedly.
    pub fn give_up(&self) {
        self.held.give_up();
    }

    /// Claims a number, and returns `true` if neither it nor a greater one has been claimed under this lease,
    /// on any node.
    ///
    /// Use it for jobs that must run at most once: give each run an increasing number, such as the current
    /// hour. If the node fails after this has returned `true`, no other node runs the job for that number.
    ///
    /// After a number that is too high, for example from a clock that was ahead, this returns `false` until
    /// the numbers catch up or are reset with [`renumber`](crate::LeaseBuilder::renumber).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(lease: devts_store::Lease, node: devts::Cluster) -> devts::Result {
    /// let hour = node.wall().as_secs() / 3600;
    /// if lease.once(hour).await? {
    ///     println!("sending the digest for hour {hour}");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Transient errors are retried for as long as the lease is valid. Returns [`StoreError::LeaseLost`] if
    /// the lease has expired or was released, and [`StoreError::Stopped`] if the node is stopping.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If a cancelled call has committed its number, the next call with the same
    /// number still returns `true`. So does a call by the next holder, provided that this node released the
    /// lease instead of failing.
    pub async fn once(&self, number: u64) -> Result<bool, StoreError> {
        self.held.once(number).await
    }

    /// Runs a blocking closure on the runtime's blocking thread pool, and keeps renewing the lease until it
    /// returns.
    ///
    /// The lease can still expire while the closure runs, if this node stops or loses contact with the
    /// quorum. A closure that can run for longer than the lease duration must therefore check
    /// [`is_valid`](Lease::is_valid) between its steps.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(lease: devts_store::Lease) -> devts::Result {
    /// lease.unblock(|| std::fs::copy("orders.db", "orders.db.bak")).await??;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::LeaseLost`] if the lease is no longer valid, and [`StoreError::Stopped`] if the
    /// node is stopping. The closure has not run in either case.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future does not interrupt a closure that has started. It runs to completion, and the
    /// lease is not released before it returns.
    pub async fn unblock<T, F>(&self, closure: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        self.held.unblock(closure).await
    }
}
