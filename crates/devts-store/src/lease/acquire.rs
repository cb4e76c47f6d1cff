//! Acquiring a lease: a node waits until the lease is free or has expired, claims it with a compare-and-swap,
//! and runs the work.

use super::renew::{Claim, HeldLease, WorkOutcome};
use super::{LeaseClient, RETRY_DELAY};
use crate::client::TIMEOUT;
use crate::error::StoreError;
use crate::lease_state::grant::{Grant, Plan};
use crate::lease_state::ownership::{ClockReading, Ownership};
use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::map::{Precondition, Versioned};
use crate::support::logging::log_line;
use crate::waiters::watchers::Change;
use devts::operations::Task;
use devts::toolkit::Backoff;
use devts::{Feed, FeedItem, Result};
use futures_util::future::{BoxFuture, select};
use log::Level;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// The initial backoff after the work has failed. It doubles up to the maximum, and is reset by work that
/// runs for longer than the current backoff.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// How often continuous work checks whether a schedule holds its lease.
const CONFLICT_CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// Starts the work of a lease. It is called each time this node acquires the lease.
pub(crate) type LeaseWork = Box<dyn FnMut(HeldLease) -> BoxFuture<'static, Result> + Send>;

/// The stored grant, as a candidate for the lease last saw it.
struct ObservedGrant {
    found: Option<Versioned>,
    /// When this node first saw this version of the grant. The holder sent that version earlier, and counts
    /// its lease from then. So measuring the expiry from here errs on the safe side, and needs no
    /// synchronized clocks.
    at: ClockReading,
}

impl ObservedGrant {
    fn version(&self) -> u64 {
        self.found.as_ref().map_or(0, |found| found.version)
    }
}

/// The failed writes of a candidate for the lease.
#[derive(Default)]
struct WriteFailures {
    /// The number of consecutive failures.
    count: u32,
    /// When the first write with an unknown outcome was sent. We may learn much later that it succeeded. The
    /// lease must then count from this time, because other nodes may have been counting since.
    unknown_at: Option<ClockReading>,
}

impl LeaseClient {
    /// Starts the task that competes for the lease, and runs continuous work while this node holds it.
    pub(crate) fn spawn(self, mut work: LeaseWork) -> Task {
        let node = self.store.node().clone();
        let task = async move {
            let work: LeaseWork = Box::new(move |lease| {
                // A previous version of the application may have had a schedule.
                lease.set_plan(Plan::default());
                work(lease)
            });
            select(pin!(self.compete(work)), pin!(self.watch_for_schedule())).await;
        };
        // The task renews its lease for as long as the node runs, so it must not join the caller's trace.
        devts::traces::untraced(|| node.spawn(task))
    }

    /// Runs the work whenever this node holds the lease, until the work returns `Ok` or the node stops. A
    /// draining node keeps a lease that it holds, but acquires none.
    pub(crate) async fn compete(&self, mut work: LeaseWork) {
        let node = self.store.node();
        let name = self.name();
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        while let Some(claim) = self.unless_draining(self.acquire()).await {
            let started = node.now();
            match claim {
                Err(StoreError::Stopped) => return,
                Err(error) => self.warn("take", format_args!("cannot acquire the lease {name:?}: {error}")),
                Ok(claim) => {
                    log_line(node, Level::Info, format_args!("acquired the lease {name:?}"));
                    match claim.run(&mut work).await {
                        WorkOutcome::Returned(Ok(())) | WorkOutcome::Stopped => return,
                        WorkOutcome::Returned(Err(error)) => {
                            self.warn("work", format_args!("the work of lease {name:?} failed: {error}"));
                        }
                        WorkOutcome::GivenUp => {
                            let text = format!("gave up the lease {name:?}");
                            log_line(node, Level::Info, text);
                        }
                        WorkOutcome::Lost => {
                            self.warn("lost", format_args!("lost the lease {name:?}"));
                            continue;
                        }
                    }
                }
            }
            let mut delay = backoff.next_delay();
            if node.now() - started > delay {
                backoff.reset();
                delay = backoff.next_delay();
            }
            self.unless_draining(node.sleep(delay)).await;
        }
    }

    /// Warns while a schedule holds the lease, because continuous work then never runs. Never returns.
    async fn watch_for_schedule(&self) {
        let node = self.store.node();
        let mut previous = None;
        loop {
            node.sleep(CONFLICT_CHECK_INTERVAL).await;
            let key = self.key.clone();
            let found = node.with(move |server, _| server.watched_value(&key)).await.ok().flatten();
            let grant = found.and_then(|found| Grant::read(&found).ok());
            let owner =
                grant.filter(|grant| !grant.is_free() && grant.plan.next > 0).map(|grant| grant.holder);
            // A new holder carries the plan of its predecessor until its first renewal.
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

    /// Waits until this node has acquired the lease. Fails if the node stops, or if the stored grant cannot
    /// be decoded.
    async fn acquire(&self) -> std::result::Result<Claim, StoreError> {
        let node = self.store.node();
        let (ownership, found, mut changes) = self.register().await?;
        // The claim exists before the first write, so that dropping this future releases a grant that is in
        // flight.
        let mut claim = Claim { lease: HeldLease::new(self.clone(), ownership.clone()), running: None };
        let mut observed = self.observe(found);
        let mut failures = WriteFailures::default();
        loop {
            let grant = observed.found.as_ref().map(Grant::read).transpose()?;
            let free_at = match &grant {
                // The grant is ours, so one of our writes with an unknown outcome was applied.
                Some(grant) if grant.holder == ownership.holder => {
                    let since = failures.unknown_at.unwrap_or(observed.at);
                    claim.running = Some(ownership.hold(grant.clone(), observed.version(), since));
                    return Ok(claim);
                }
                Some(grant) if !grant.is_free() => observed.at.monotonic + grant.expiry(),
                _ => observed.at.monotonic,
            };
            let now = ClockReading::of(node);
            if now.monotonic < free_at {
                self.wait_for_change(&mut changes, &mut observed, free_at - now.monotonic).await?;
                continue;
            }
            // The lease is free or has expired. The compare-and-swap fails if the holder has renewed it or
            // another node has claimed it, so a stale local replica cannot produce two holders.
            let grant = self.grant(ownership.holder, grant.unwrap_or_default());
            ownership.record_pending_grant(grant.clone());
            let write = grant.write(self.key.clone(), Precondition::Version(observed.version()));
            match self.store.write(write, self.duration.min(TIMEOUT)).await {
                Ok(version) => {
                    // The lease counts from before the write was sent, not from the response.
                    claim.running = Some(ownership.hold(grant, version, now));
                    return Ok(claim);
                }
                Err(StoreError::Changed { now: found }) => {
                    observed = self.observe(found);
                    ownership.clear_grant();
                    failures.count = 0;
                }
                Err(error @ (StoreError::Stopped | StoreError::InTurn)) => return Err(error),
                Err(error) => {
                    self.record_failure(&mut failures, &error, now);
                    node.sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    fn observe(&self, found: Option<Versioned>) -> ObservedGrant {
        ObservedGrant { found, at: ClockReading::of(self.store.node()) }
    }

    /// Waits up to `timeout` for the next item of the change feed, and updates `observed` if the grant has
    /// changed.
    async fn wait_for_change(
        &self,
        changes: &mut Feed<Change>,
        observed: &mut ObservedGrant,
        timeout: Duration,
    ) -> std::result::Result<(), StoreError> {
        let Ok(change) = self.store.node().with_timeout(timeout, changes.next()).await else { return Ok(()) };
        let latest = self.observe(match change {
            None => return Err(StoreError::Stopped),
            Some(FeedItem::Item(change)) if change.key == self.key => change.value,
            Some(FeedItem::Item(_)) => return Ok(()),
            Some(FeedItem::Lagged(_)) => self.read_again().await?,
        });
        if latest.version() != observed.version() {
            *observed = latest;
        }
        Ok(())
    }

    /// Records a write that has failed and will be retried. Warns at the second failure in a row.
    fn record_failure(&self, failures: &mut WriteFailures, error: &StoreError, sent_at: ClockReading) {
        if *error == StoreError::Unknown {
            failures.unknown_at.get_or_insert(sent_at);
        }
        failures.count += 1;
        if failures.count == 2 {
            let name = self.name();
            self.warn("contest", format!("cannot acquire the lease {name:?}, retrying: {error}"));
        }
    }

    /// Reads the stored grant again, after the change feed has lagged.
    async fn read_again(&self) -> std::result::Result<Option<Versioned>, StoreError> {
        let key = self.key.clone();
        Ok(self.store.node().with(move |server, _| server.watched_value(&key)).await?)
    }

    /// Registers this node as a candidate. Returns its ownership, the stored grant, and a feed of later
    /// changes.
    async fn register(
        &self,
    ) -> std::result::Result<(Arc<Ownership>, Option<Versioned>, Feed<Change>), StoreError> {
        let key = self.key.clone();
        let duration = self.duration;
        let register = move |server: &mut Server, cx: &mut Cx| {
            let found = server.watched_value(&key);
            let ownership = Arc::new(Ownership::new(key.clone(), duration, cx.random()));
            server.register_lease(ownership.clone());
            (ownership, found, server.watch(key))
        };
        Ok(self.store.node().with(register).await?)
    }

    /// Builds a new grant, which inherits the `once` number and the plan of the previous one. `fence` is 0
    /// because the fencing token is the version of this write, which is not known yet.
    fn grant(&self, holder: [u8; 8], Grant { once, plan, .. }: Grant) -> Grant {
        let node = self.store.node().id().get();
        let duration = self.duration.as_millis() as u64;
        let since = self.store.node().wall().as_millis() as u64;
        Grant { holder, node, fence: 0, duration, once, since, renewed: since, plan }
    }
}
