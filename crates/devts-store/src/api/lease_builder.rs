//! `LeaseBuilder`: configures a lease, and starts competing for it.

use super::handle::StoreHandle;
use super::lease::Lease;
#[cfg(feature = "cron")]
use super::schedule::Schedule;
#[cfg(feature = "cron")]
use crate::cron::schedule::ScheduleError;
use crate::error::StoreError;
use crate::lease::LeaseClient;
use crate::machine::Machine;
use devts::operations::Task;
use std::marker::PhantomData;
use std::time::Duration;

/// # Leases and schedules
impl<M: Machine> StoreHandle<M> {
    /// Returns a builder for the lease with this name. At most one node holds a lease at a time.
    ///
    /// The node does not compete for the lease until work is started with [`LeaseBuilder::spawn`], or through
    /// [`LeaseBuilder::schedule`].
    pub fn lease(&self, name: &str) -> LeaseBuilder<M> {
        LeaseBuilder::new(LeaseClient::new(self.client.clone(), name))
    }
}

/// Configures a lease. Created by [`StoreHandle::lease`].
///
/// Call [`spawn`](LeaseBuilder::spawn) to run continuous work under the lease, or
/// [`schedule`](LeaseBuilder::schedule) to run a cron job.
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

    /// Sets how long the lease stays valid without a renewal. It is clamped to between 1 s and a year.
    /// Default: 10 s.
    ///
    /// If the holder fails, another node takes over after 1.2 times this duration. The margin allows for
    /// clock drift. A lease shorter than 6 s can expire while the store itself recovers from a failure.
    ///
    /// If all nodes stop at once, the work resumes 1.2 times this duration after the restart, because the
    /// previous holder might be partitioned and still working.
    ///
    /// On slow disks, a lease stays valid as long as a write takes less than a tenth of this duration.
    #[must_use]
    pub fn duration(mut self, duration: Duration) -> LeaseBuilder<M> {
        self.lease.set_duration(duration);
        self
    }

    /// Spawns a task that competes for the lease, and runs `work` whenever this node holds it.
    ///
    /// What happens next depends on how the work ends:
    ///
    /// - If it returns `Ok`, the lease is released and this node stops competing.
    /// - If it returns an error, panics or calls [`Lease::give_up`], the lease is released. This node
    ///   competes again after a backoff, which starts at one second and grows to a minute while the work
    ///   keeps failing quickly.
    /// - If the lease is lost, the work is dropped and this node competes again.
    ///
    /// Dropping the returned [`Task`] has no effect. Cancelling it drops the work and releases the lease.
    ///
    /// Continuous work has no grace period. In a graceful stop, it moves to another node when the store
    /// stops.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn relay_outbox(fencing_token: u64) -> devts::Result { Ok(()) }
    /// # fn example(store: devts_store::StoreHandle) {
    /// use std::time::Duration;
    ///
    /// let node = store.node().clone();
    /// store.lease("outbox").spawn(async move |lease| {
    ///     loop {
    ///         relay_outbox(lease.fence()).await?;
    ///         node.sleep(Duration::from_secs(1)).await;
    ///     }
    /// });
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// The work must tolerate being dropped at any `.await`. That happens when the lease is lost and when the
    /// node stops, even if the work itself requested the stop.
    ///
    /// Another node starts its work only afterwards, unless this process is paused or the work blocks its
    /// thread. Use [`Lease::fence`] to guard against that. Tasks that the work has spawned keep running, so
    /// make them exit once [`Lease::is_valid`] returns `false`.
    pub fn spawn<F, W>(self, work: F) -> Task
    where
        F: FnOnce(Lease<M>) -> W + Clone + Send + 'static,
        W: Future<Output = devts::Result> + Send + 'static,
    {
        self.lease.spawn(Box::new(move |held| Box::pin(work.clone()(Lease::new(held)))))
    }

    /// Creates a [`Schedule`], which runs a job at the times of a cron expression in a time zone.
    ///
    /// The expression has five fields, or six with the seconds first. [`Schedule::missed`] controls what
    /// happens to due times that pass while the job cannot run.
    ///
    /// In the field for the weekday, Sunday is 0 or 7.
    ///
    /// When daylight saving time skips a fixed time such as `30 2 * * *`, the job runs at the end of the gap.
    /// When the time is repeated, the job runs only the first time. Intervals, which have `*` or `/` in the
    /// minute or the hour, simply follow the clock.
    ///
    /// As in a crontab, a step restarts with each cycle of its field, so `*/45` means minutes 0 and 45. If
    /// both the day of the month and the weekday are restricted, a day matches when either of them does.
    ///
    /// Time zones are read from the system database. If a name such as `US/Eastern` is missing there, a
    /// database that is compiled into the binary is used.
    ///
    /// # Examples
    ///
    /// ```
    /// # use devts_store::{Store, StoreHandle};
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::temporary()?;
    /// let store = StoreHandle::from(process.join(Store::on(process.disk("store")?)).await?);
    /// store.lease("report").schedule("0 3 * * *", "Europe/Berlin")?.spawn(async |_lease, due| {
    ///     println!("writing the report for {due:.10}");
    ///     Ok(())
    /// });
    /// # process.stop().await }) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the time zone is unknown, or if the expression is invalid, never comes due, or means
    /// different times in different cron dialects. Also fails if this node already has a schedule with the
    /// same expression and time zone on this lease.
    ///
    /// - `0 0 9 ? * 2-6` is rejected because day 2 is Monday in Quartz but Tuesday in cron. Write
    ///   `0 0 9 ? * MON-FRI`.
    /// - `*/90 * * * *` is rejected because a step does not carry over into the next field. Use two
    ///   schedules, `0 0-21/3 * * *` and `30 1-22/3 * * *`.
    /// - `0 9 */2 * MON` is rejected because implementations disagree on whether both day fields must match.
    ///   Write `0 9 */2 * +MON` to require both, or `0 9 1-31/2 * MON` to accept either.
    #[cfg(feature = "cron")]
    pub fn schedule(self, expression: &str, zone: &str) -> Result<Schedule<M>, ScheduleError> {
        Schedule::new(self.lease, expression, zone)
    }

    /// Deletes the stored state of this lease: the last number of [`Lease::once`], and the outcomes of its
    /// schedule.
    ///
    /// Use it for names that are not reused, such as those with a date, so that they do not fill the store.
    ///
    /// Returns `false` if a node holds the lease. If the last holder has failed, this first waits for its
    /// lease to expire, which takes 1.2 times the lease duration.
    ///
    /// # Errors
    ///
    /// Fails like [`StoreHandle::put`](crate::StoreHandle::put). It is safe to retry after any error.
    ///
    /// # Cancel safety
    ///
    /// A cancelled call may have deleted none, part or all of the state. It is safe to retry.
    pub async fn forget(&self) -> Result<bool, StoreError> {
        self.lease.forget().await
    }

    /// Resets the last number of [`Lease::once`], even while a node holds the lease.
    ///
    /// Use it after a clock was ahead, or when a job changes its numbering, for example from minutes to
    /// hours.
    ///
    /// # Errors
    ///
    /// Fails like [`StoreHandle::put`](crate::StoreHandle::put). It is safe to retry after any error.
    ///
    /// # Cancel safety
    ///
    /// A cancelled call may or may not have reset the number.
    pub async fn renumber(&self) -> Result<(), StoreError> {
        self.lease.renumber().await
    }
}
