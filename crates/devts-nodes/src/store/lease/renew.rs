//! Ownership a lease: it is renewed while its work runs, and released afterwards.

use super::{LeaseClient, PAUSE};
use crate::store::error::StoreError;
use crate::store::lease_state::grant::Plan;
use crate::store::lease_state::ownership::{Moment, Ownership, Running};
use crate::store::storage::map::{Only, Write};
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
    of: LeaseClient,
    ownership: Arc<Ownership>,
}

/// A node competes for a lease, or works with it. The end of that gives the lease back, also if the task is cancelled.
pub(crate) struct Claim {
    pub(crate) lease: HeldLease,
    /// The work. `None` while the node competes.
    pub(crate) running: Option<Running>,
}

impl Drop for Claim {
    fn drop(&mut self) {
        if self.lease.ownership.may_have() {
            self.lease.of.store.node().spawn(self.lease.clone().give_back());
        }
    }
}

pub(crate) enum Ended {
    Returned(Result),
    GivenUp,
    Lost,
    Stopped,
}

impl HeldLease {
    pub(crate) fn new(of: LeaseClient, ownership: Arc<Ownership>) -> HeldLease {
        HeldLease { of, ownership }
    }

    /// The lease under an ownership that another task of this node may have acquired, with that task's duration.
    pub(crate) fn resume(lease: &LeaseClient, ownership: Arc<Ownership>) -> HeldLease {
        HeldLease { of: LeaseClient { duration: ownership.duration, ..lease.clone() }, ownership }
    }

    pub(crate) fn ownership(&self) -> Arc<Ownership> {
        self.ownership.clone()
    }

    pub(crate) fn node(&self) -> &Cluster {
        self.of.store.node()
    }

    pub(crate) fn client(&self) -> &LeaseClient {
        &self.of
    }

    /// The greatest number that [`once`](HeldLease::once) has committed.
    pub(crate) fn last_number(&self) -> Option<u64> {
        self.ownership.last_number()
    }

    /// Keeps the lease from being given back until the result is dropped.
    pub(crate) fn retain(&self) -> std::result::Result<Running, StoreError> {
        self.ownership.begin_closure().ok_or(StoreError::LeaseLost)
    }

    /// Why the work is being dropped before it has returned.
    pub(crate) fn why_dropped(&self) -> &'static str {
        if self.ownership.is_given_up() {
            "it gave up the lease"
        } else if self.node().now() >= self.until() {
            "its node lost the lease"
        } else if self.node().stop_requested().now_or_never().is_some() {
            "its node stopped"
        } else {
            "its task was cancelled, or its node lost the lease"
        }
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
        let is_certain = self.is_certain();
        if !is_certain {
            self.ownership.waker.wake(); // the next poll renews the lease
        }
        is_certain && self.has_time()
    }

    pub(crate) fn give_up(&self) {
        self.ownership.give_up();
    }

    fn has_time(&self) -> bool {
        let may_work =
            !self.ownership.is_stopping() && !self.ownership.is_given_up() && !self.ownership.has_ended();
        may_work && self.of.store.node().now() < self.until()
    }

    /// When the lease ends, if it is not renewed.
    fn until(&self) -> Duration {
        self.ownership.renewed().now + self.of.duration
    }

    /// The longest time that can have passed since the last renewal was sent.
    fn age(&self) -> Duration {
        Moment::of(self.of.store.node()).since(self.ownership.renewed())
    }

    /// Whether the lease has time left even if the machine was suspended for as long as its clocks differ. Else only another renewal can tell.
    fn is_certain(&self) -> bool {
        self.age() < self.of.duration
    }

    /// Commits a number, and returns whether this is the first call with that number or a greater one.
    pub(crate) fn once(&self, number: u64) -> BoxFuture<'_, std::result::Result<bool, StoreError>> {
        Box::pin(self.commit_number(number))
    }

    async fn commit_number(&self, number: u64) -> std::result::Result<bool, StoreError> {
        while self.has_time() {
            if let Some(is_first) = self.ownership.number(number, self.of.store.node().now()) {
                return Ok(is_first);
            }
            match self.renew(Some(number)).await {
                Ok(()) => {}
                Err(
                    StoreError::Unknown | StoreError::NoMajority | StoreError::Busy | StoreError::StorageFull,
                ) => {
                    self.of.store.node().sleep(PAUSE).await;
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
        while self.has_time() {
            let (lease, running) = (self.clone(), self.retain()?);
            let work = move || {
                let _running = running;
                // The closure may have waited for the node and for a thread.
                if lease.is_valid() { Ok(closure()) } else { Err(closure) }
            };
            let result = self.of.store.node().with(move |_, cx| cx.unblock(work)).await?;
            closure = match result.await {
                Ok(value) => return Ok(value),
                Err(closure) => closure,
            };
            self.of.store.node().sleep(PAUSE).await; // the lease may only have to be renewed
        }
        Err(StoreError::LeaseLost)
    }

    /// The next call of [`once`](HeldLease::once) may be hours away, so the renewals look for skipped numbers.
    fn log_skipped(&self) {
        if let Some((number, last)) = self.ownership.skipped(self.node().now()) {
            let name = self.of.name();
            self.of.warn(
                "skipped",
                format_args!(
                    "the lease {name:?} skips the number {number}, since it has done {last}. Either the clock of a node was ahead, or the job is \
                     numbered in another way now, such as by the hour in place of the minute: `devts leases ADDRESS --renumber {name}` lets the \
                     numbers begin anew"
                ),
            );
        }
    }

    /// Writes the lease again, unless a write of this holder came between: then it learns of that one.
    async fn renew(&self, number: Option<u64>) -> std::result::Result<(), StoreError> {
        let (store, ownership, sent) = (&self.of.store, &self.ownership, Moment::of(self.of.store.node()));
        let (grant, version) = ownership.renewal(sent, number);
        let write = grant.write(self.of.key.clone(), Only::Version(version));
        match store.write(write, self.of.patience()).await {
            Ok(version) => {
                ownership.learn(version, grant);
                ownership.extend(sent);
                Ok(())
            }
            Err(StoreError::Changed { now: Some(now) }) if ownership.sees(&now) => Ok(()),
            Err(StoreError::Changed { .. }) => Err(StoreError::LeaseLost),
            Err(error) => Err(error),
        }
    }

    /// Waits until a quarter of the duration may have passed since the last renewal, or the schedule has gone on. The clocks are read at each poll: a
    /// timer may be late after a pause.
    async fn due(&self) {
        let (node, quarter) = (self.of.store.node(), self.of.duration / 4);
        let mut timer = pin!(node.sleep(quarter.saturating_sub(self.age())));
        poll_fn(|cx| match self.age() >= quarter || self.ownership.has_news() {
            true => Poll::Ready(()),
            false => timer.as_mut().poll(cx),
        })
        .await;
    }

    /// Renews the lease until it is lost.
    async fn keep(&self) {
        loop {
            self.due().await;
            self.log_skipped();
            match self.renew(None).await {
                Ok(()) => {}
                Err(StoreError::LeaseLost | StoreError::Stopped) => return,
                Err(_) => self.of.store.node().sleep(PAUSE).await,
            }
        }
    }

    /// Waits until the duration is over.
    async fn end(&self) {
        let node = self.of.store.node();
        loop {
            let left = self.until().saturating_sub(node.now());
            if left.is_zero() {
                return;
            }
            node.sleep(left).await;
        }
    }

    /// Keeps the lease until all closures have returned, then gives it back, so that another node can take it at once. Else it ends with its
    /// duration.
    async fn give_back(self) {
        let has_ended = poll_fn(|cx| {
            self.ownership.waker.register(cx.waker());
            if self.ownership.has_ended() { Poll::Ready(()) } else { Poll::Pending }
        });
        select(has_ended, pin!(self.keep())).await;
        let node = self.of.store.node();
        let end = node.now() + self.of.duration;
        while let Some((release, version)) = self.ownership.release().filter(|_| node.now() < end) {
            // Somebody may have let the numbers begin anew. Then this node must not write the earlier ones again.
            let release = Write { only: Only::Version(version), ..release };
            match self.of.store.write(release, self.of.patience()).await {
                Err(StoreError::Changed { now: Some(now) }) if self.ownership.sees(&now) => {}
                Ok(_) | Err(StoreError::Changed { .. }) => break,
                Err(StoreError::Stopped) => return, // the node gives it back as it stops
                Err(_) => node.sleep(PAUSE).await,
            }
        }
        self.ownership.has_none();
    }
}

impl Claim {
    /// Runs the work as long as the lease is valid, and drops it.
    pub(crate) async fn run<W: Future<Output = Result>>(self, work: impl FnOnce(HeldLease) -> W) -> Ended {
        let lease = self.lease.clone();
        let node = lease.of.store.node();
        let work = async { work(lease.clone()).await };
        let ended = {
            let (mut end, mut keep, mut work) =
                (pin!(lease.end()), pin!(lease.keep()), pin!(AssertUnwindSafe(work).catch_unwind()));
            poll_fn(|cx| {
                lease.ownership.waker.register(cx.waker());
                if lease.ownership.is_stopping() {
                    return Poll::Ready(Ended::Stopped);
                }
                if lease.ownership.is_given_up() {
                    return Poll::Ready(Ended::GivenUp);
                }
                if !lease.has_time() || end.as_mut().poll(cx).is_ready() || keep.as_mut().poll(cx).is_ready()
                {
                    return Poll::Ready(Ended::Lost);
                }
                // The machine may have been suspended. The lease is being renewed, and each step of the work waits for that.
                if !lease.is_certain() {
                    return Poll::Pending;
                }
                let panicked = |_| Err(Error::msg("it panicked"));
                work.as_mut().poll(cx).map(|ended| match lease.ownership.is_given_up() {
                    true => Ended::GivenUp,
                    false => Ended::Returned(ended.unwrap_or_else(panicked)),
                })
            })
            .await
        };
        drop(self);
        // Work often fails because its node stops.
        if node.with(|_, _| ()).await.is_ok() { ended } else { Ended::Stopped }
    }
}
