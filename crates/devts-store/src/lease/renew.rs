//! Holding a lease: it is renewed while its work runs, and released afterwards.

use super::{LeaseClient, RETRY_DELAY};
use crate::error::StoreError;
use crate::lease_state::grant::Plan;
use crate::lease_state::ownership::{ClockReading, LeaseGuard, Ownership};
use crate::storage::map::{Precondition, Write};
use devts::{Cluster, Error, Result};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, select};
use std::future::{Future, poll_fn};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// A lease that this node has acquired.
#[derive(Clone, Debug)]
pub(crate) struct HeldLease {
    client: LeaseClient,
    ownership: Arc<Ownership>,
}

/// A guard for a lease that this node is acquiring or holds. Dropping it releases the lease, even if the task
/// is cancelled.
pub(crate) struct Claim {
    pub(crate) lease: HeldLease,
    /// Marks the work as running. `None` until the lease is acquired.
    pub(crate) running: Option<LeaseGuard>,
}

impl Drop for Claim {
    fn drop(&mut self) {
        if self.lease.ownership.may_have_grant() {
            self.lease.client.store.node().spawn(self.lease.clone().release_when_idle());
        }
    }
}

/// Why the work of a lease has ended.
pub(crate) enum WorkOutcome {
    Returned(Result),
    GivenUp,
    Lost,
    Stopped,
}

impl HeldLease {
    pub(crate) fn new(client: LeaseClient, ownership: Arc<Ownership>) -> HeldLease {
        HeldLease { client, ownership }
    }

    /// Wraps an ownership that another task of this node may have acquired. The duration is the one that task
    /// configured.
    pub(crate) fn resume(lease: &LeaseClient, ownership: Arc<Ownership>) -> HeldLease {
        HeldLease { client: LeaseClient { duration: ownership.duration, ..lease.clone() }, ownership }
    }

    pub(crate) fn ownership(&self) -> Arc<Ownership> {
        self.ownership.clone()
    }

    pub(crate) fn node(&self) -> &Cluster {
        self.client.store.node()
    }

    pub(crate) fn client(&self) -> &LeaseClient {
        &self.client
    }

    /// Returns the greatest number that [`once`](HeldLease::once) has committed.
    pub(crate) fn last_number(&self) -> Option<u64> {
        self.ownership.last_number()
    }

    /// Prevents the lease from being released until the returned guard is dropped.
    pub(crate) fn retain(&self) -> std::result::Result<LeaseGuard, StoreError> {
        self.ownership.try_retain().ok_or(StoreError::LeaseLost)
    }

    /// Returns the reason why the work is being dropped before it has completed.
    pub(crate) fn drop_reason(&self) -> &'static str {
        if self.ownership.is_given_up() {
            "it gave up the lease"
        } else if self.node().now() >= self.expires_at() {
            "its node lost the lease"
        } else if self.node().is_draining() {
            "its node stopped"
        } else {
            "its task was cancelled, or its node lost the lease"
        }
    }

    /// Returns whether [`once`](HeldLease::once) has committed a greater number.
    pub(crate) fn has_passed(&self, number: u64) -> bool {
        self.last_number() > Some(number)
    }

    pub(crate) fn plan(&self) -> Plan {
        self.ownership.plan()
    }

    pub(crate) fn set_plan(&self, plan: Plan) {
        self.ownership.set_plan(plan);
    }

    pub(crate) fn fence(&self) -> u64 {
        self.ownership.fence()
    }

    pub(crate) fn is_valid(&self) -> bool {
        let is_valid_despite_suspend = self.is_valid_despite_suspend();
        if !is_valid_despite_suspend {
            self.ownership.waker.wake(); // trigger a renewal right away
        }
        is_valid_despite_suspend && self.is_unexpired()
    }

    pub(crate) fn give_up(&self) {
        self.ownership.give_up();
    }

    /// Returns whether the work may continue, judging by the monotonic clock alone.
    pub(crate) fn is_unexpired(&self) -> bool {
        let may_work =
            !self.ownership.is_stopping() && !self.ownership.is_given_up() && !self.ownership.has_ended();
        may_work && self.client.store.node().now() < self.expires_at()
    }

    /// Returns the monotonic time at which the lease expires unless it is renewed.
    fn expires_at(&self) -> Duration {
        self.ownership.renewed().monotonic + self.client.duration
    }

    /// Returns an upper bound for the time since the last successful renewal was sent.
    fn age(&self) -> Duration {
        ClockReading::of(self.client.store.node()).since(self.ownership.renewed())
    }

    /// Returns whether the lease is valid even if the host was suspended.
    ///
    /// The monotonic clock may stop during a suspend, which looks the same as a jump of the wall clock. If
    /// this returns `false`, only a successful renewal can show that the lease is still ours.
    fn is_valid_despite_suspend(&self) -> bool {
        self.age() < self.client.duration
    }

    /// Commits a number, and returns whether this is the first call with that number or a greater one.
    pub(crate) fn once(&self, number: u64) -> BoxFuture<'_, std::result::Result<bool, StoreError>> {
        Box::pin(self.commit_number(number))
    }

    async fn commit_number(&self, number: u64) -> std::result::Result<bool, StoreError> {
        while self.is_unexpired() {
            if let Some(is_first) = self.ownership.once_result(number, self.client.store.node().now()) {
                return Ok(is_first);
            }
            match self.renew(Some(number)).await {
                Ok(()) => {}
                Err(
                    StoreError::Unknown | StoreError::NoMajority | StoreError::Busy | StoreError::StorageFull,
                ) => {
                    self.client.store.node().sleep(RETRY_DELAY).await;
                }
                Err(error) => return Err(error),
            }
        }
        Err(StoreError::LeaseLost)
    }

    /// Runs a blocking closure, and keeps the lease until it returns.
    pub(crate) async fn unblock<T, F>(&self, closure: F) -> std::result::Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let mut closure = closure;
        while self.is_unexpired() {
            let lease = self.clone();
            let running = self.retain()?;
            let work = move || {
                let _running = running;
                // Check again: the lease may have expired while the closure waited for a turn and a thread.
                if lease.is_valid() { Ok(closure()) } else { Err(closure) }
            };
            let result = self.client.store.node().with(move |_, cx| cx.unblock(work)).await?;
            closure = match result.await {
                Ok(value) => return Ok(value),
                Err(closure) => closure,
            };
            // A pending renewal may make the lease valid again.
            self.client.store.node().sleep(RETRY_DELAY).await;
        }
        Err(StoreError::LeaseLost)
    }

    /// Warns if [`once`](HeldLease::once) keeps rejecting numbers. This runs with each renewal, because the
    /// next call of `once` may be hours away.
    fn log_skipped(&self) {
        if let Some((number, last)) = self.ownership.skipped(self.node().now()) {
            let name = self.client.name();
            self.client.warn(
                "skipped",
                format_args!(
                    "the lease {name:?} skips the number {number}, because {last} was already used. Either a \
                     node's clock was ahead, or the job's numbering has changed, for example from minutes to \
                     hours. Run `devts leases ADDRESS --renumber {name}` to reset the numbers"
                ),
            );
        }
    }

    /// Renews the lease with a compare-and-swap, and optionally commits a `once` number with it.
    async fn renew(&self, number: Option<u64>) -> std::result::Result<(), StoreError> {
        let store = &self.client.store;
        let ownership = &self.ownership;
        // Read the clocks before sending. Other nodes start their expiry timers only when they see the write,
        // so our lease always runs out first.
        let sent = ClockReading::of(store.node());
        let (grant, version) = ownership.renewal(sent, number);
        let write = grant.write(self.client.key.clone(), Precondition::Version(version));
        match store.write(write, self.client.write_timeout()).await {
            Ok(version) => {
                ownership.adopt_grant(version, grant);
                ownership.extend(sent);
                Ok(())
            }
            // The version has changed but the grant is still ours: a concurrent renewal, one with an unknown
            // outcome, or `renumber` wrote it. We adopt the version without extending the lease, since we
            // cannot tell when that write was sent. The caller retries.
            Err(StoreError::Changed { now: Some(now) }) if ownership.adopt_if_ours(&now) => Ok(()),
            Err(StoreError::Changed { .. }) => Err(StoreError::LeaseLost),
            Err(error) => Err(error),
        }
    }

    /// Waits until a quarter of the duration may have passed since the last renewal, or until there is a new
    /// plan to publish.
    ///
    /// The clocks are read on every poll, because the timer can fire late after a suspend.
    async fn renewal_due(&self) {
        let node = self.client.store.node();
        let quarter = self.client.duration / 4;
        let mut timer = pin!(node.sleep(quarter.saturating_sub(self.age())));
        poll_fn(|cx| match self.age() >= quarter || self.ownership.has_new_plan() {
            true => Poll::Ready(()),
            false => timer.as_mut().poll(cx),
        })
        .await;
    }

    /// Renews the lease until it is lost.
    async fn keep_renewing(&self) {
        loop {
            self.renewal_due().await;
            self.log_skipped();
            match self.renew(None).await {
                Ok(()) => {}
                Err(StoreError::LeaseLost | StoreError::Stopped) => return,
                Err(_) => self.client.store.node().sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Waits until the lease expires. Renewals move the deadline in the meantime.
    async fn expired(&self) {
        let node = self.client.store.node();
        loop {
            let left = self.expires_at().saturating_sub(node.now());
            if left.is_zero() {
                return;
            }
            node.sleep(left).await;
        }
    }

    /// Keeps renewing the lease until all blocking closures have returned, then releases it so that another
    /// node can acquire it immediately. If the release cannot be committed, the lease simply expires.
    async fn release_when_idle(self) {
        let has_ended = poll_fn(|cx| {
            self.ownership.waker.register(cx.waker());
            if self.ownership.has_ended() { Poll::Ready(()) } else { Poll::Pending }
        });
        select(has_ended, pin!(self.keep_renewing())).await;
        let node = self.client.store.node();
        let deadline = node.now() + self.client.duration;
        while let Some((release, version)) = self.ownership.release().filter(|_| node.now() < deadline) {
            // Make the release conditional on the version. Otherwise it could overwrite a concurrent
            // `renumber` with the old number.
            let release = Write { precondition: Precondition::Version(version), ..release };
            match self.client.store.write(release, self.client.write_timeout()).await {
                Err(StoreError::Changed { now: Some(now) }) if self.ownership.adopt_if_ours(&now) => {}
                Ok(_) | Err(StoreError::Changed { .. }) => break,
                Err(StoreError::Stopped) => return, // the `stopping` hook releases the lease
                Err(_) => node.sleep(RETRY_DELAY).await,
            }
        }
        self.ownership.clear_grant();
    }
}

impl Claim {
    /// Polls the work for as long as the lease is valid, then drops the work and releases the lease.
    pub(crate) async fn run<W: Future<Output = Result>>(
        self,
        work: impl FnOnce(HeldLease) -> W,
    ) -> WorkOutcome {
        let lease = self.lease.clone();
        let node = lease.client.store.node();
        let work = async { work(lease.clone()).await };
        let ended = {
            let mut expired = pin!(lease.expired());
            let mut keep_renewing = pin!(lease.keep_renewing());
            let mut work = pin!(AssertUnwindSafe(work).catch_unwind());
            // The work, the renewals and the expiry timer share one task, and the work is polled last. So
            // every poll of the work is directly preceded by a check that the lease is valid.
            poll_fn(|cx| {
                lease.ownership.waker.register(cx.waker());
                // Other nodes of the process may stop before this one, and the work must not see them fail.
                if lease.ownership.is_stopping() || node.is_stopping() {
                    return Poll::Ready(WorkOutcome::Stopped);
                }
                if lease.ownership.is_given_up() {
                    return Poll::Ready(WorkOutcome::GivenUp);
                }
                if !lease.is_unexpired()
                    || expired.as_mut().poll(cx).is_ready()
                    || keep_renewing.as_mut().poll(cx).is_ready()
                {
                    return Poll::Ready(WorkOutcome::Lost);
                }
                // The host may have been suspended. Do not poll the work until the renewal that is now in
                // flight has succeeded.
                if !lease.is_valid_despite_suspend() {
                    return Poll::Pending;
                }
                let panicked = |_| Err(Error::msg("it panicked"));
                work.as_mut().poll(cx).map(|ended| match lease.ownership.is_given_up() {
                    true => WorkOutcome::GivenUp,
                    false => WorkOutcome::Returned(ended.unwrap_or_else(panicked)),
                })
            })
            .await
        };
        if matches!(ended, WorkOutcome::Stopped) {
            // Keep the claim for the `stopping` hook. A release from here could be cut short by the stop.
            poll_fn(|cx| {
                lease.ownership.waker.register(cx.waker());
                if lease.ownership.is_stopping() { Poll::Ready(()) } else { Poll::Pending }
            })
            .await;
        }
        // Release the lease only now that the work has been dropped.
        drop(self);
        // Work often fails because its node is stopping. Report that as a stop, not as a failure.
        if node.with(|_, _| ()).await.is_ok() { ended } else { WorkOutcome::Stopped }
    }
}
