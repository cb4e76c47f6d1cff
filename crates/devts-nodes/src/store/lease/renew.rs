//! `Lease`: a job that runs on one node at a time.
//!
//! A lease is a key of the map. Its holder writes it again before its duration is over, counted from before the write was sent. Other nodes take it
//! once they have seen no new version for a longer time. No clock is compared with that of another node.

use super::acquire::LeaseBuilder;
use crate::store::error::StoreError;
use crate::store::lease_state::grant::Plan;
use crate::store::lease_state::ownership::{Holding, Moment, Running};
use crate::store::machine::Machine;
use crate::store::storage::map::{Only, Write};
use devts::{Cluster, Error, Result};
use futures_util::FutureExt;
use futures_util::future::select;
use std::future::{Future, poll_fn};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// The pause after an error.
pub(crate) const PAUSE: Duration = Duration::from_millis(200);

/// A lease that this node has. The work gets it.
#[derive(Debug)]
pub struct Lease<M: Machine = ()> {
    of: LeaseBuilder<M>,
    holding: Arc<Holding>,
}

impl<M: Machine> Clone for Lease<M> {
    fn clone(&self) -> Lease<M> {
        Lease { of: self.of.clone(), holding: self.holding.clone() }
    }
}

/// A node competes for a lease, or works with it. The end of that gives the lease back, also if the task is cancelled.
pub(crate) struct Claim<M: Machine> {
    pub(crate) lease: Lease<M>,
    /// The work. `None` while the node competes.
    pub(crate) running: Option<Running>,
}

impl<M: Machine> Drop for Claim<M> {
    fn drop(&mut self) {
        if self.lease.holding.may_have() {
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

impl<M: Machine> Lease<M> {
    pub(crate) fn new(of: LeaseBuilder<M>, holding: Arc<Holding>) -> Lease<M> {
        Lease { of, holding }
    }

    pub(crate) fn node(&self) -> &Cluster {
        self.of.store.node()
    }

    pub(crate) fn builder(&self) -> &LeaseBuilder<M> {
        &self.of
    }

    /// The greatest number that [`once`](Lease::once) has committed.
    pub(crate) fn last_number(&self) -> Option<u64> {
        self.holding.last_number()
    }

    /// Keeps the lease from being given back until the result is dropped.
    pub(crate) fn retain(&self) -> std::result::Result<Running, StoreError> {
        self.holding.begin_closure().ok_or(StoreError::LeaseLost)
    }

    /// Why the work is being dropped before it has returned.
    pub(crate) fn why_dropped(&self) -> &'static str {
        if self.holding.is_given_up() {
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
        self.holding.plan()
    }

    pub(crate) fn set_plan(&self, plan: Plan) {
        self.holding.set_plan(plan);
    }

    /// A number that is greater than those of all earlier holders.
    ///
    /// Give it to what the work changes, such as a database, and let that refuse smaller numbers than it has seen. A process that was paused can
    /// still send what it was about to send, after another one has got the lease.
    pub fn fence(&self) -> u64 {
        self.holding.fence()
    }

    /// Whether the lease is still valid.
    ///
    /// After a jump of the wall clock by about the duration of the lease, the machine may have been suspended. Then this is false until the lease
    /// has been renewed. That happens at once, so ask again a second later before you give up.
    pub fn is_valid(&self) -> bool {
        let is_certain = self.is_certain();
        if !is_certain {
            self.holding.waker.wake(); // the next poll renews the lease
        }
        is_certain && self.has_time()
    }

    /// Gives the lease back on purpose, so that another node can take it at once. The work is dropped at its next `.await`, as after a loss of the lease.
    /// This node competes again after a second, or up to a minute if that repeats.
    pub fn give_up(&self) {
        self.holding.give_up();
    }

    fn has_time(&self) -> bool {
        let may_work =
            !self.holding.is_stopping() && !self.holding.is_given_up() && !self.holding.has_ended();
        may_work && self.of.store.node().now() < self.until()
    }

    /// When the lease ends, if it is not renewed.
    fn until(&self) -> Duration {
        self.holding.renewed().now + self.of.duration
    }

    /// The longest time that can have passed since the last renewal was sent.
    fn age(&self) -> Duration {
        Moment::of(self.of.store.node()).since(self.holding.renewed())
    }

    /// Whether the lease has time left even if the machine was suspended for as long as its clocks differ. Else only another renewal can tell.
    fn is_certain(&self) -> bool {
        self.age() < self.of.duration
    }

    /// Whether this is the first call with this number or a greater one, on any node that has had the lease. For jobs that must not run twice:
    /// number them, such as with the hour.
    ///
    /// If the node fails after this has returned true, nobody runs the job with this number. A call that is cancelled can be repeated. After a
    /// number that is too great, such as one from a clock that was ahead, the job runs again with greater ones, or after
    /// [`renumber`](LeaseBuilder::renumber).
    ///
    /// # Errors
    /// `LeaseLost` if another node may have the lease.
    pub async fn once(&self, number: u64) -> std::result::Result<bool, StoreError> {
        while self.has_time() {
            if let Some(is_first) = self.holding.number(number, self.of.store.node().now()) {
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

    /// Runs a closure that blocks, on a thread for such work. No other node gets the lease before it has returned, even if the work that waits
    /// for it is dropped.
    ///
    /// A node that stops does not wait for it: then the lease ends when its duration is over. So a closure that can take longer must ask
    /// [`is_valid`](Lease::is_valid) between its steps.
    ///
    /// # Errors
    /// `LeaseLost` if the lease is no longer valid, and `Stopped`. The closure has not run then.
    pub async fn unblock<T, F>(&self, closure: F) -> std::result::Result<T, StoreError>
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

    /// The next call of [`once`](Lease::once) may be hours away, so the renewals look for skipped numbers.
    fn log_skipped(&self) {
        if let Some((number, last)) = self.holding.skipped(self.node().now()) {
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
        let (store, holding, sent) = (&self.of.store, &self.holding, Moment::of(self.of.store.node()));
        let (grant, version) = holding.renewal(sent, number);
        let write = grant.write(self.of.key.clone(), Only::Version(version));
        match store.write(write, self.of.patience()).await {
            Ok(version) => {
                holding.learn(version, grant);
                holding.extend(sent);
                Ok(())
            }
            Err(StoreError::Changed { now: Some(now) }) if holding.sees(&now) => Ok(()),
            Err(StoreError::Changed { .. }) => Err(StoreError::LeaseLost),
            Err(error) => Err(error),
        }
    }

    /// Waits until a quarter of the duration may have passed since the last renewal, or the schedule has gone on. The clocks are read at each poll: a
    /// timer may be late after a pause.
    async fn due(&self) {
        let (node, quarter) = (self.of.store.node(), self.of.duration / 4);
        let mut timer = pin!(node.sleep(quarter.saturating_sub(self.age())));
        poll_fn(|cx| match self.age() >= quarter || self.holding.has_news() {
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
            self.holding.waker.register(cx.waker());
            if self.holding.has_ended() { Poll::Ready(()) } else { Poll::Pending }
        });
        select(has_ended, pin!(self.keep())).await;
        let node = self.of.store.node();
        let end = node.now() + self.of.duration;
        while let Some((release, version)) = self.holding.release().filter(|_| node.now() < end) {
            // Somebody may have let the numbers begin anew. Then this node must not write the earlier ones again.
            let release = Write { only: Only::Version(version), ..release };
            match self.of.store.write(release, self.of.patience()).await {
                Err(StoreError::Changed { now: Some(now) }) if self.holding.sees(&now) => {}
                Ok(_) | Err(StoreError::Changed { .. }) => break,
                Err(StoreError::Stopped) => return, // the node gives it back as it stops
                Err(_) => node.sleep(PAUSE).await,
            }
        }
        self.holding.has_none();
    }
}

impl<M: Machine> Claim<M> {
    /// Runs the work as long as the lease is valid, and drops it.
    pub(crate) async fn run<W: Future<Output = Result>>(self, work: impl FnOnce(Lease<M>) -> W) -> Ended {
        let lease = self.lease.clone();
        let node = lease.of.store.node();
        let work = async { work(lease.clone()).await };
        let ended = {
            let (mut end, mut keep, mut work) =
                (pin!(lease.end()), pin!(lease.keep()), pin!(AssertUnwindSafe(work).catch_unwind()));
            poll_fn(|cx| {
                lease.holding.waker.register(cx.waker());
                if lease.holding.is_stopping() {
                    return Poll::Ready(Ended::Stopped);
                }
                if lease.holding.is_given_up() {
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
                work.as_mut().poll(cx).map(|ended| match lease.holding.is_given_up() {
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
