//! `LeaseBuilder`: a node competes for a lease.

use super::renew::{Claim, Ended, Lease, PAUSE};
use crate::store::api::node::{Change, Store};
use crate::store::api::schedule::{Schedule, forget_runs};
use crate::store::client::{StoreHandle, TIMEOUT};
use crate::store::cron::times::ScheduleError;
use crate::store::error::StoreError;
use crate::store::lease_state::grant::{Grant, Plan};
use crate::store::lease_state::ownership::{Holding, Moment};
use crate::store::machine::Machine;
use crate::store::storage::map::{LEASES, Only, Versioned, Write};
use crate::{Fed, Feed};
use devts::__private::{log_line, warn};
use devts::{Context, Result, Task};
use futures_util::future::{Either, select};
use log::Level;
use std::fmt::Display;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// The default time for which a lease is valid without a renewal.
const DURATION: Duration = Duration::from_secs(10);
const LONGEST: Duration = Duration::from_secs(365 * 24 * 3600);
/// The pause after the work has failed. It doubles up to the longest while the work lasts less.
const AFTER_FAILURE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// How often continuous work checks whether a schedule holds its lease.
const CONFLICT: Duration = Duration::from_secs(15);

/// A lease that a node can compete for. [`spawn`](LeaseBuilder::spawn) begins.
#[derive(Debug)]
pub struct LeaseBuilder<M: Machine = ()> {
    pub(crate) store: StoreHandle<M>,
    pub(crate) key: String,
    pub(crate) duration: Duration,
}

impl<M: Machine> Clone for LeaseBuilder<M> {
    fn clone(&self) -> LeaseBuilder<M> {
        LeaseBuilder { store: self.store.clone(), key: self.key.clone(), duration: self.duration }
    }
}

impl<M: Machine> LeaseBuilder<M> {
    pub(crate) fn new(store: StoreHandle<M>, name: &str) -> LeaseBuilder<M> {
        LeaseBuilder { store, key: format!("{LEASES}{name}"), duration: DURATION }
    }

    /// Sets for how long the lease is valid without a renewal, from 1 s to a year. Default: 10 s.
    ///
    /// After the failure of its node the work begins elsewhere that much later, and a fifth more, since clocks can run at different rates. A lease with
    /// less than 6 s can end while the store itself recovers from a failure.
    #[must_use]
    pub fn duration(mut self, duration: Duration) -> LeaseBuilder<M> {
        self.duration = duration.clamp(Duration::from_secs(1), LONGEST);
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
        W: Future<Output = Result> + Send + 'static,
    {
        let node = self.store.node().clone();
        let task = async move {
            let work = async move |lease: Lease<M>| {
                lease.set_plan(Plan::default()); // a previous version of the application may have had a schedule
                work(lease).await
            };
            select(pin!(self.compete(work)), pin!(self.watch_for_schedule())).await;
        };
        // The task renews its lease for as long as the node runs, so it must not join the caller's trace.
        devts::untraced(|| node.spawn(task))
    }

    /// Runs the work whenever this node has the lease, until the work returns `Ok` or the node is asked to stop.
    pub(crate) async fn compete<F, W>(&self, work: F)
    where
        F: FnOnce(Lease<M>) -> W + Clone,
        W: Future<Output = Result>,
    {
        let node = self.store.node();
        let name = self.name();
        let mut pause = AFTER_FAILURE;
        while let Some(claim) = self.unless_stopping(self.take()).await {
            let began = node.now();
            match claim {
                Err(StoreError::Stopped) => return,
                Err(error) => self.warn("take", format_args!("no lease {name:?}: {error}")),
                Ok(claim) => {
                    log_line(node, Level::Info, module_path!(), format_args!("has the lease {name:?}"));
                    match claim.run(work.clone()).await {
                        Ended::Returned(Ok(())) | Ended::Stopped => return,
                        Ended::Returned(Err(error)) => {
                            self.warn("work", format_args!("the work of lease {name:?} failed: {error}"));
                        }
                        Ended::GivenUp => {
                            let text = format!("has given up the lease {name:?}");
                            log_line(node, Level::Info, module_path!(), text);
                        }
                        Ended::Lost => {
                            self.warn("lost", format_args!("lost the lease {name:?}"));
                            continue;
                        }
                    }
                }
            }
            if node.now() - began > pause {
                pause = AFTER_FAILURE;
            }
            self.unless_stopping(node.sleep(pause)).await;
            pause = (2 * pause).min(LONGEST_PAUSE);
        }
    }

    /// Awaits the future, or returns `None` as soon as the node is asked to stop.
    pub(crate) async fn unless_stopping<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        match select(pin!(self.store.node().stop_requested()), pin!(future)).await {
            Either::Left(_) => None,
            Either::Right((output, _)) => Some(output),
        }
    }

    /// Warns while a schedule holds the lease, because continuous work then never runs. Never returns.
    async fn watch_for_schedule(&self) {
        let node = self.store.node();
        let mut previous = None;
        loop {
            node.sleep(CONFLICT).await;
            let key = self.key.clone();
            let found = node.with(move |store, _| told(store, &key)).await.ok().flatten();
            let grant = found.and_then(|found| Grant::read(&found).ok());
            let owner =
                grant.filter(|grant| !grant.is_free() && grant.plan.next > 0).map(|grant| grant.holder);
            // A new owner carries the plan of its predecessor until its first renewal.
            if owner.is_some() && owner == previous {
                let name = self.name();
                let text = format!(
                    "the work of lease {name:?} does not run, because the lease is held for a schedule. Unless a \
                     deployment is changing the job, give each job its own lease"
                );
                self.warn("starved", text);
            }
            previous = owner;
        }
    }

    /// Logs a problem, and later ones of its kind once an hour.
    pub(crate) fn warn(&self, kind: &str, text: impl Display) {
        let kind = format!("{kind} {}", self.key);
        warn(self.store.node(), module_path!(), &kind, text);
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
    pub fn schedule(self, expression: &str, zone: &str) -> std::result::Result<Schedule<M>, ScheduleError> {
        Schedule::new(self, expression, zone)
    }

    pub(crate) fn name(&self) -> &str {
        self.key.strip_prefix(LEASES).unwrap_or_default()
    }

    /// Removes what the store keeps of this lease: the last number of [`Lease::once`], and the outcomes of its
    /// schedule. So names that are not used again, such as those with a date, do not fill the store.
    ///
    /// Returns false if a node has the lease. If the last owner has failed, that takes up to the duration of the lease to find out.
    ///
    /// # Errors
    /// See [`StoreError`]. It can be repeated after each of them.
    pub async fn forget(&self) -> std::result::Result<bool, StoreError> {
        if !self.forget_grant().await? {
            return Ok(false);
        }
        let key = self.key.clone();
        let name = self.name().to_owned();
        let find = move |store: &mut Store<M>| {
            let is_taken_again = store.map_at(0)?.get(&key).is_some();
            forget_runs(store, &name).filter(|_| !is_taken_again)
        };
        let Some(write) = self.store.see(find).await? else { return Ok(true) };
        match self.store.write(write, TIMEOUT).await {
            Ok(_) | Err(StoreError::Changed { .. }) => Ok(true),
            Err(error) => Err(error),
        }
    }

    async fn forget_grant(&self) -> std::result::Result<bool, StoreError> {
        let store = &self.store;
        loop {
            let key = self.key.clone();
            let find = move |store: &mut Store<M>| {
                let found = store.map_at(0).and_then(|map| map.get(&key)).cloned();
                (found, store.watchers.add(key.clone()))
            };
            let (Some(found), mut changes) = store.see(find).await? else { return Ok(true) };
            let grant = Grant::read(&found)?;
            if !grant.is_free() {
                // An owner that still works writes the lease again.
                let is_other = |change: Option<Fed<Change>>| match change {
                    Some(Fed::Item(change)) => change.key != self.key,
                    missed => missed.is_some(),
                };
                let changed = async { while is_other(changes.next().await) {} };
                select(pin!(changed), pin!(store.node().sleep(grant.expiry()))).await;
            }
            let write = Write { key: self.key.clone(), value: None, only: Only::Version(found.version) };
            match store.write(write, TIMEOUT).await {
                Ok(_) | Err(StoreError::Changed { now: None }) => return Ok(true),
                Err(StoreError::Changed { now: Some(now) }) if !Grant::read(&now)?.is_free() => {
                    return Ok(false);
                }
                Err(StoreError::Changed { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Lets the numbers of [`Lease::once`] begin anew, also while a node has the lease. For jobs that are numbered in another way now, such as by the
    /// hour in place of the minute, or after a clock was ahead.
    ///
    /// # Errors
    /// See [`StoreError`]. It can be repeated after each of them.
    pub async fn renumber(&self) -> std::result::Result<(), StoreError> {
        let key = self.key.clone();
        let mut found = self.store.see(move |store| store.map_at(0)?.get(&key).cloned()).await?;
        while let Some(now) = found {
            let grant = Grant::read(&now)?;
            // The holder sees that somebody has written its lease, and goes on with that.
            let fence = if grant.fence == 0 { now.version } else { grant.fence };
            let new = Grant { fence, once: None, ..grant };
            match self.store.write(new.write(self.key.clone(), Only::Version(now.version)), TIMEOUT).await {
                Ok(_) => return Ok(()),
                Err(StoreError::Changed { now }) => found = now,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// The time for one attempt to write the lease. If the disk of the leader hangs, the next attempt reaches another one.
    pub(crate) fn patience(&self) -> Duration {
        (self.duration / 2).min(TIMEOUT)
    }

    /// Waits until this node has the lease. Fails once the node has stopped.
    async fn take(&self) -> std::result::Result<Claim<M>, StoreError> {
        let store = &self.store;
        let (holding, mut found, mut changes) = self.enter().await?;
        let mut claim = Claim { lease: Lease::new(self.clone(), holding.clone()), running: None };
        let mut seen = Moment::of(store.node());
        // When the first attempt with an unknown result was sent. Its grant may become known much later.
        let mut unknown: Option<Moment> = None;
        let mut failures = 0;
        loop {
            let grant = found.as_ref().map(Grant::read).transpose()?;
            let free = match &grant {
                Some(grant) if grant.holder == holding.holder => {
                    let version = version(found.as_ref());
                    claim.running = Some(holding.hold(grant.clone(), version, unknown.unwrap_or(seen)));
                    return Ok(claim);
                }
                Some(grant) if !grant.is_free() => seen.now + grant.expiry(),
                _ => seen.now,
            };
            let now = Moment::of(store.node());
            if now.now < free {
                let change = pin!(changes.next());
                if let Either::Left((change, _)) =
                    select(change, pin!(store.node().sleep(free - now.now))).await
                {
                    let now = match change {
                        None => return Err(StoreError::Stopped),
                        Some(Fed::Item(change)) if change.key == self.key => change.value,
                        Some(Fed::Item(_)) => continue,
                        Some(Fed::Lagged(_)) => self.read_again().await?,
                    };
                    if version(now.as_ref()) != version(found.as_ref()) {
                        (found, seen) = (now, Moment::of(store.node()));
                    }
                }
                continue;
            }
            let grant = self.grant(holding.holder, grant.unwrap_or_default());
            let version = version(found.as_ref());
            holding.attempt(grant.clone());
            let write = grant.write(self.key.clone(), Only::Version(version));
            match store.write(write, self.duration.min(TIMEOUT)).await {
                Ok(version) => {
                    claim.running = Some(holding.hold(grant, version, now));
                    return Ok(claim);
                }
                Err(StoreError::Changed { now }) => {
                    (found, seen) = (now, Moment::of(store.node()));
                    holding.has_none();
                    failures = 0;
                }
                Err(error @ (StoreError::Stopped | StoreError::InTurn)) => return Err(error),
                Err(error) => {
                    if error == StoreError::Unknown {
                        unknown.get_or_insert(now);
                    }
                    failures += 1;
                    if failures == 2 {
                        let name = self.name();
                        self.warn(
                            "contest",
                            format_args!("cannot take the lease {name:?}, still trying: {error}"),
                        );
                    }
                    store.node().sleep(PAUSE).await;
                }
            }
        }
    }

    /// What the store has of the lease, after this node has missed changes.
    async fn read_again(&self) -> std::result::Result<Option<Versioned>, StoreError> {
        let key = self.key.clone();
        Ok(self.store.node().with(move |store, _| told(store, &key)).await?)
    }

    /// Enters the contest. Returns the lease as this node will hold it, what the store has of it now, and the changes from there.
    async fn enter(
        &self,
    ) -> std::result::Result<(Arc<Holding>, Option<Versioned>, Feed<Change>), StoreError> {
        let key = self.key.clone();
        let enter = move |store: &mut Store<M>, cx: &mut Context<Store<M>>| {
            let found = told(store, &key);
            let holding = Arc::new(Holding::new(key.clone(), cx.random()));
            store.holdings.retain(|other| Arc::strong_count(other) > 1);
            store.holdings.push(holding.clone());
            (holding, found, store.watchers.add(key))
        };
        Ok(self.store.node().with(enter).await?)
    }

    /// A new grant, with what stays of the one before. Its fence is its version.
    fn grant(&self, holder: [u8; 8], Grant { once, plan, .. }: Grant) -> Grant {
        let (node, duration) = (self.store.node().id().get(), self.duration.as_millis() as u64);
        let since = self.store.node().wall().as_millis() as u64;
        Grant { holder, node, fence: 0, duration, once, since, renewed: since, plan }
    }
}

/// What the store has of a key, as far as the watchers know of it.
fn told<M: Machine>(store: &Store<M>, key: &str) -> Option<Versioned> {
    store.map_at(store.watchers.told()).and_then(|map| map.get(key)).cloned()
}

fn version(found: Option<&Versioned>) -> u64 {
    found.map_or(0, |found| found.version)
}
