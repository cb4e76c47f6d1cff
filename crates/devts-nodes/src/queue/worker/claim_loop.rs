//! The main loop of a worker: it claims jobs, starts them, renews its claims and reports the outcomes.
//!
//! One command is in flight at a time, and does all of that for as many jobs as have accumulated. Between
//! commands the worker watches the local replica, so it writes nothing while it has nothing to do.

use super::context::Context;
use super::exchange;
use super::handler::{self, Ending, Handler};
use super::pacing::Pacing;
use super::round_end::is_placeholder;
use super::streak::Permit;
use super::yielding::Yielding;
use crate::queue::header::Lane;
use crate::queue::machine::Queues;
use crate::queue::machine::command::{ClaimedJob, Exchange, Outcome, Report, WorkerClaims};
use crate::queue::machine::inspect::WorkerView;
use crate::queue::machine::state::millis;
use crate::queue::parent::Parent;
use crate::queue::report::JobId;
use crate::queue::trace::attempt_span;
use crate::queue::upkeep::{ALARM_LEAD, alarm};
use devts::Feed;
use devts::operations::StopGuard;
use devts_store::__private::attempt::{COMMIT_TIMEOUT, first};
use devts_store::StoreError;
use futures_channel::oneshot;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which a worker that holds jobs renews its claims.
const RENEWAL: Duration = Duration::from_secs(1);
/// The longest sleep until a due time that is near. The time of the store can jump meanwhile.
const MAX_SLEEP: Duration = Duration::from_secs(1);
/// The delay after a call to the store has failed.
const RETRY: Duration = Duration::from_millis(250);

/// When a worker has to read the replica again, even if that has not changed.
struct WakeUp {
    /// If this is zero, an exchange is due.
    delay: Option<Duration>,
    /// A distant due time, in the time of the store.
    alarm: Option<u64>,
}

pub(super) struct ClaimLoop {
    context: Arc<Context>,
    id: u64,
    concurrency: usize,
    handler: Handler,
    /// The jobs that run here, each with its claim, or `None` if the claim was lost.
    ///
    /// Such a job keeps running: it may be almost done, and its completion still counts.
    running: BTreeMap<JobId, Option<u64>>,
    outcomes: FuturesUnordered<BoxFuture<'static, (JobId, Ending)>>,
    /// The outcomes that are not known to be committed. Jobs start only when this is empty, so it never has
    /// many more entries than `concurrency`.
    reports: Vec<Report>,
    pacing: Pacing,
    yielding: Yielding,
    /// When the last successful command was sent.
    renewed: Duration,
    /// Whether a command with an unknown outcome may have claimed jobs.
    is_in_doubt: bool,
    /// A due time that the store had not reached at the last command, and when to believe otherwise. It keeps
    /// a node whose estimate of the time is wrong from claiming in a tight loop.
    not_before: Option<(u64, Duration)>,
    /// Held from before a job is claimed until its outcome is committed.
    guard: Option<StopGuard>,
    /// When a stopping worker abandons its reports.
    deadline: Option<Duration>,
}

impl ClaimLoop {
    pub(super) fn new(context: Arc<Context>, id: u64, concurrency: usize, handler: Handler) -> ClaimLoop {
        ClaimLoop {
            context,
            id,
            concurrency,
            handler,
            running: BTreeMap::new(),
            outcomes: FuturesUnordered::new(),
            reports: Vec::new(),
            pacing: Pacing::default(),
            yielding: Yielding::default(),
            renewed: Duration::ZERO,
            is_in_doubt: false,
            not_before: None,
            guard: None,
            deadline: None,
        }
    }

    /// Runs until the worker has stopped.
    pub(super) async fn run(mut self) {
        let mut changes = None;
        loop {
            while let Some(Some((job, ending))) = self.outcomes.next().now_or_never() {
                self.ended(job, ending);
            }
            if self.context.is_draining() && self.running.is_empty() && self.has_finished_stopping() {
                return;
            }
            match self.step(&mut changes).await {
                Ok(()) => {}
                Err(StoreError::Stopped) => return,
                Err(error) => {
                    self.context.warn("store", format_args!("the worker waits for the store: {error}"));
                    self.context.node().sleep(RETRY).await;
                }
            }
        }
    }

    fn has_finished_stopping(&mut self) -> bool {
        if self.is_idle() {
            return true;
        }
        if !self.context.is_stop_requested() {
            return false;
        }
        let now = self.context.node().now();
        let is_late = now >= *self.deadline.get_or_insert(now + COMMIT_TIMEOUT);
        if is_late && !self.reports.is_empty() {
            let jobs = self.reports.len();
            let text =
                format!("cannot record the outcomes of {jobs} jobs before stopping, so they may run again");
            self.context.warn("unreported", text);
        }
        is_late
    }

    fn is_idle(&self) -> bool {
        self.running.is_empty() && self.reports.is_empty() && !self.is_in_doubt
    }

    /// Sends a command if there is a reason for one, and otherwise waits for something to change.
    async fn step(&mut self, changes: &mut Option<Feed<WorkerView>>) -> Result<(), StoreError> {
        if self.is_in_doubt && self.running.is_empty() {
            // The commands of a replica that is far behind still reach the leader, but their replies come too
            // late. Repeating them would renew claims on jobs that this worker never learns of.
            first(self.context.store.read(|_| ()), self.context.draining().map(Ok)).await?;
        }
        if !self.reports.is_empty() || self.is_in_doubt {
            self.wait_for_batch().await;
            return self.exchange().await;
        }
        if self.is_idle() {
            self.guard = None;
        }
        let context = self.context.clone();
        // The feed only wakes the worker, because its items can be older than the last reply. Subscribing
        // before the read ensures that no later change is missed.
        let feed = match changes {
            Some(feed) => feed,
            None => changes.insert(context.store.observe_key(&context.queue, self.projection()).await?),
        };
        while let Some(Some(_)) = feed.next().now_or_never() {}
        let was_draining = context.is_draining();
        let worker_view = context.store.read_local(self.projection()).await?;
        let wake_up = self.next_wake_up(worker_view).await?;
        if wake_up.delay.is_some_and(|delay| delay.is_zero()) {
            return self.exchange().await;
        }
        self.wait(feed, wake_up, was_draining).await
    }

    /// Collects the outcomes of the jobs that have just started, if they end quickly.
    async fn wait_for_batch(&mut self) {
        let context = self.context.clone();
        let node = context.node();
        while let Some(delay) = self.pacing.report_delay(node.now()) {
            let timeout = node.sleep(delay).map(|()| None);
            let Some((job, ending)) = first(self.outcomes.next(), timeout).await else { return };
            self.ended(job, ending);
        }
    }

    fn projection(&self) -> impl Fn(&Queues) -> WorkerView + Send + use<> {
        let queue = self.context.queue.clone();
        let worker = self.id;
        let limits = self.context.policy.queue.run_limits;
        move |queues| queues.worker_view(&queue, worker, limits)
    }

    /// Returns when claims must be renewed, or a job can be claimed.
    async fn next_wake_up(&mut self, worker_view: WorkerView) -> Result<WakeUp, StoreError> {
        let now = self.context.node().now();
        // The replica can know of claims that this worker does not, if a command was applied very late.
        let renewal = worker_view.holds_jobs.then(|| (self.renewed + RENEWAL).saturating_sub(now));
        let has_capacity = self.running.len() < self.slots() && !self.context.is_draining();
        let mut alarm = None;
        let claim = match (worker_view.first_due.filter(|_| has_capacity), self.not_before) {
            (None, _) => None,
            (Some(due), Some((refused, until))) if due == refused && now < until => Some(until - now),
            (Some(due), _) => {
                let time = millis(self.context.store.time().await?);
                let claim_at = due.saturating_add(millis(self.pacing.claim_delay()));
                let remaining = Duration::from_millis(claim_at.saturating_sub(time));
                alarm = (remaining > ALARM_LEAD).then_some(claim_at);
                alarm.is_none().then(|| remaining.min(MAX_SLEEP))
            }
        };
        let claim = match claim {
            Some(Duration::ZERO) => Some(self.yielding.permit(&self.context, self.id).await.delay()),
            claim => claim,
        };
        // Nothing wakes the worker when an abandoned call returns and frees its slot.
        let recheck = (self.slots() < self.concurrency).then_some(MAX_SLEEP);
        Ok(WakeUp { delay: renewal.into_iter().chain(claim).chain(recheck).min(), alarm })
    }

    /// Returns the concurrency that is left beside the blocking calls whose attempts have ended.
    fn slots(&self) -> usize {
        self.concurrency.saturating_sub(self.context.threads.abandoned().len())
    }

    async fn wait(
        &mut self,
        changes: &mut Feed<WorkerView>,
        wake_up: WakeUp,
        was_draining: bool,
    ) -> Result<(), StoreError> {
        let context = &*self.context;
        let outcomes = &mut self.outcomes;
        let ending = async {
            match outcomes.next().await {
                Some(ending) => Ok(Some(ending)),
                None => pending().await,
            }
        };
        let change = async { changes.next().await.map(|_| None).ok_or(StoreError::Stopped) };
        let timer = async {
            let Some(delay) = wake_up.delay else { return pending().await };
            context.node().sleep(delay).await;
        };
        let worker = self.id;
        let nearly_due = async {
            let Some(due) = wake_up.alarm else { return pending().await };
            alarm(context.node(), worker, due).await;
        };
        let stop = async {
            // With running jobs, a stop that was already known would end every wait at once.
            match was_draining && !self.running.is_empty() {
                true => pending().await,
                false => context.draining().await,
            }
        };
        let woken = first(first(timer, nearly_due), stop).map(|()| Ok(None));
        if let Some((job, ending)) = first(ending, first(change, woken)).await? {
            self.ended(job, ending);
        }
        Ok(())
    }

    fn ended(&mut self, job: JobId, (outcome, evidence): Ending) {
        // No claim has the index 0, so only a completion has an effect without one.
        let claim = self.running.remove(&job).flatten().unwrap_or_default();
        self.yielding.ended(&self.context, job, &outcome, evidence);
        self.reports.push(Report { job, claim, outcome });
        self.pacing.ended(job);
        self.context.running.set_busy(!self.running.is_empty());
    }

    /// Returns how many claims the worker wants to hold. Jobs that have lost their claim still take a slot.
    fn limit(&mut self, permit: Permit) -> usize {
        if self.guard.is_none() {
            self.guard = self.context.policy.limits.delay_stop(self.context.node());
        }
        if self.guard.is_none() || self.context.is_draining() {
            return 0;
        }
        let lost = self.running.values().filter(|claim| claim.is_none()).count();
        let permitted = self.running.len().saturating_add(permit.jobs());
        self.slots().min(permitted).saturating_sub(lost)
    }

    async fn exchange(&mut self) -> Result<(), StoreError> {
        let context = self.context.clone();
        let node = context.node();
        let permit = self.yielding.permit(&context, self.id).await;
        let limit = self.limit(permit) as u64;
        let exchange = Exchange {
            worker: self.id,
            node: node.id().get(),
            reports: self.reports.clone(),
            limit,
            is_stopping: node.is_draining(),
        };
        let sent = node.now();
        // Without a quorum, the call would hold up a stop for its whole timeout.
        let abandon = async {
            context.stop_requested().await;
            node.sleep(COMMIT_TIMEOUT).await;
            Err(StoreError::Unknown)
        };
        let reply = first(exchange::commit(&context, exchange), abandon).await;
        self.is_in_doubt |= matches!(reply, Err(StoreError::Unknown));
        let held = reply?;
        self.is_in_doubt = false;
        let is_renewal = !self.running.is_empty() && sent >= self.renewed + RENEWAL;
        self.renewed = sent;
        self.yielding.exchanged(permit, &self.reports, node.now());
        let has_reported = !std::mem::take(&mut self.reports).is_empty();
        let started = self.reconcile(held);
        if !has_reported && !is_renewal && started.is_empty() {
            self.pacing.lost_race(node.now().saturating_sub(sent));
        }
        self.pacing.started(started, node.now());
        Ok(())
    }

    /// Makes the running jobs agree with the claims that the store has for this worker. Returns the jobs
    /// that it has started.
    fn reconcile(&mut self, WorkerClaims { jobs, upcoming }: WorkerClaims) -> BTreeSet<JobId> {
        let now = self.context.node().now();
        self.not_before =
            upcoming.map(|(due, delay)| (due, now + Duration::from_millis(delay).min(MAX_SLEEP)));
        for (id, claim) in &mut self.running {
            // A job that still runs here may have been lost and claimed again. The run then continues under
            // the new claim.
            let current = jobs.binary_search_by_key(id, |job| job.id).ok().map(|found| jobs[found].claim);
            if std::mem::replace(claim, current).is_some() && current.is_none() {
                let text = format_args!(
                    "job {id} has lost its claim, and may run twice. This instance could not renew the claim, \
                     because it was cut off or paused, or because all its threads were blocked"
                );
                self.context.warn("lost", text);
            }
        }
        let may_start = self.guard.is_some() && !self.context.is_draining();
        let mut started = BTreeSet::new();
        for job in jobs {
            if self.running.contains_key(&job.id) {
                continue;
            }
            if is_placeholder(&job) {
                self.reports.push(Report { job: job.id, claim: job.claim, outcome: Outcome::Completed });
            } else if may_start && self.running.len() < self.slots() {
                started.insert(job.id);
                self.start(job);
            } else {
                self.reports.push(Report { job: job.id, claim: job.claim, outcome: Outcome::Released });
            }
        }
        started
    }

    /// Runs a job in a task of its own, so that jobs use all threads and do not delay the renewals.
    fn start(&mut self, job: ClaimedJob) {
        let id = job.id;
        let (sender, receiver) = oneshot::channel();
        let context = self.context.clone();
        if Lane::of_payload(&job.payload) != Lane::NONE && context.policy.queue.run_limits.per_lane.is_none()
        {
            let text = "its jobs have a `concurrency_key`, which has no effect, because these workers were started \
                        without `concurrency_per_key`";
            context.warn("unlimited", text);
        }
        let parent = Arc::new(Parent::new(context.node(), &context.queue, id, job.round.number));
        let span = attempt_span(&context.queue, id, job.failures.saturating_add(1), &job.payload);
        let future = Box::pin(span.instrument(parent.clone().run(handler::prepare(&mut self.handler, &job))));
        self.running.insert(id, Some(job.claim));
        context.running.set_busy(true);
        // A task that dies must use up an attempt, or its job would repeat forever without backoff.
        let died = handler::failure(&context, &job, "its task ended without an outcome".into());
        self.outcomes.push(Box::pin(receiver.map(move |ending| (id, ending.unwrap_or(died)))));
        self.context
            .node()
            .spawn(async move { _ = sender.send(handler::run(&context, &job, &parent, future).await) });
    }
}
