//! `LeaseBuilder`: configures a lease, and starts to compete for it.

use super::lease::Lease;
use super::schedule::Schedule;
use crate::store::cron::times::ScheduleError;
use crate::store::error::StoreError;
use crate::store::lease::LeaseClient;
use crate::store::machine::Machine;
use devts::Task;
use std::marker::PhantomData;
use std::time::Duration;

/// A lease that a node can compete for. [`spawn`](LeaseBuilder::spawn) begins.
#[derive(Debug)]
pub struct LeaseBuilder<M: Machine = ()> {
    lease: LeaseClient,
    machine: PhantomData<fn() -> M>,
}

impl<M: Machine> Clone for LeaseBuilder<M> {
    fn clone(&self) -> LeaseBuilder<M> {
        LeaseBuilder::new(self.lease.clone())
    }
}

impl<M: Machine> LeaseBuilder<M> {
    pub(super) fn new(lease: LeaseClient) -> LeaseBuilder<M> {
        LeaseBuilder { lease, machine: PhantomData }
    }

    /// Sets for how long the lease is valid without a renewal, from 1 s to a year. Default: 10 s.
    ///
    /// After the failure of its node the work begins elsewhere that much later, and a fifth more, since clocks can run at different rates. A lease with
    /// less than 6 s can end while the store itself recovers from a failure.
    #[must_use]
    pub fn duration(mut self, duration: Duration) -> LeaseBuilder<M> {
        self.lease.set_duration(duration);
        self
    }

    #[doc(hidden)]
    #[deprecated = "`duration` has the same effect"]
    #[must_use]
    pub fn term(self, duration: Duration) -> LeaseBuilder<M> {
        self.duration(duration)
    }

    /// Runs the work whenever this node has the lease.
    ///
    /// The work is dropped at its next `.await` when the lease is lost, and when the node stops, even if the work has stopped it. Another node
    /// begins only after that, unless the process is paused or the work blocks its thread: [`Lease::fence`] is for that case. Tasks that the work has
    /// spawned go on, so end them once [`Lease::is_valid`] is false.
    ///
    /// If the work ends with an error or panics, the node gives the lease back and competes for it again after a second, or up to a minute while the
    /// work fails at once. The same follows [`Lease::give_up`]. If the work ends without an error, the node no longer competes.
    pub fn spawn<F, W>(self, work: F) -> Task
    where
        F: FnOnce(Lease<M>) -> W + Clone + Send + 'static,
        W: Future<Output = devts::Result> + Send + 'static,
    {
        self.lease.spawn(Box::new(move |held| Box::pin(work.clone()(Lease::new(held)))))
    }

    /// Creates a [`Schedule`], which runs a job at the times of a cron expression in a time zone.
    ///
    /// ```
    /// # use devts_nodes::store::{Store, StoreHandle};
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let directory = std::env::temp_dir().join(format!("devts-schedule-{}", std::process::id()));
    /// # let node = devts::join((), Store::open(&directory)?).expect(1).await?;
    /// let store = StoreHandle::from(node.clone());
    /// store.lease("report").schedule("0 3 * * *", "Europe/Berlin")?.spawn(async |_lease, due| {
    ///     println!("the report of {due:.10}");
    ///     Ok(())
    /// });
    /// # node.stop().await?;
    /// # std::fs::remove_dir_all(directory)?;
    /// # Ok(()) }) }
    /// ```
    ///
    /// The page `docs/one-owner.md` of the repository says what happens to missed times, and when clocks change.
    ///
    /// # Errors
    /// If the zone is unknown, or the expression is invalid or means different times in different cron dialects.
    pub fn schedule(self, expression: &str, zone: &str) -> Result<Schedule<M>, ScheduleError> {
        Schedule::new(self.lease, expression, zone)
    }

    /// Removes what the store keeps of this lease: the last number of [`Lease::once`], and the outcomes of its
    /// schedule. So names that are not used again, such as those with a date, do not fill the store.
    ///
    /// Returns false if a node has the lease. If the last owner has failed, that takes up to the duration of the lease to find out.
    ///
    /// # Errors
    /// See [`StoreError`]. It can be repeated after each of them.
    pub async fn forget(&self) -> Result<bool, StoreError> {
        self.lease.forget().await
    }

    /// Lets the numbers of [`Lease::once`] begin anew, also while a node has the lease. For jobs that are numbered in another way now, such as by the
    /// hour in place of the minute, or after a clock was ahead.
    ///
    /// # Errors
    /// See [`StoreError`]. It can be repeated after each of them.
    pub async fn renumber(&self) -> Result<(), StoreError> {
        self.lease.renumber().await
    }
}
