//! `Sender`: commits jobs within the capacity of their queue, and waits for capacity if it may.
//!
//! The state machine checks only the [`Bounds`] that a command carries, and counts dead letters towards them.
//! The sender computes those bounds from the queue's usage, which every reply contains. Without a usage it
//! sends strict bounds, so a push takes a second command only if the queue is large.

use super::target::{Access, Target};
use crate::queue::announce::{self, Content, Fill};
use crate::queue::capacity::{Capacity, Usage};
use crate::queue::error::QueueError;
use crate::queue::limits::{QUEUES, SHARED_BYTES};
use crate::queue::machine::command::{
    Batch, BatchJob, Bounds, NewJob, Operation, PushReply, PushResult, Refusal,
};
use crate::queue::machine::job::{MAX_CHILDREN, weight};
use crate::queue::parent::Parent;
use crate::queue::report::JobId;
use devts::toolkit::Backoff;
use devts_store::StoreError;
use std::time::Duration;

const POLLING: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
/// How long idle workers may take to claim a job.
const CLAIM_TIME: Duration = Duration::from_secs(1);
/// How often a push is repeated after its deadline, while it is refused although the queue seems to have
/// space.
const LATE_RETRIES: u32 = 3;
/// Longer than the steps of a replacement take, so that its copy does not run as well.
const COPY_DELAY_MILLIS: u64 = 60_000;

/// How a sender groups its jobs into commands.
#[derive(PartialEq, Eq)]
pub(super) enum Mode {
    Single,
    Bulk,
    /// A bulk push in a cluster in which some instance knows only single pushes.
    BulkAsSingles,
}

pub(super) struct Sender<'a> {
    target: &'a Target,
    mode: Mode,
    /// The job whose handler is pushing.
    parent: Option<&'a Parent>,
    usage: Option<Usage>,
    /// Whether the workers have had time to claim the first jobs.
    has_waited: bool,
}

impl<'a> Sender<'a> {
    pub(super) async fn new(
        target: &'a Target,
        mode: Mode,
        parent: Option<&'a Parent>,
    ) -> Result<Sender<'a>, QueueError> {
        // A remote push asks first in any case, because an older node would apply it without a reply.
        let usage = match (&target.access, &mode) {
            (Access::Local(_), Mode::Single) => None,
            _ => Some(target.usage().await?),
        };
        Ok(Sender { target, mode, parent, usage, has_waited: false })
    }

    /// Commits at least the first of `jobs`, for which it waits up to `timeout`. Returns a result for each
    /// job that it has committed.
    pub(super) async fn send(
        &mut self,
        jobs: &[BatchJob],
        timeout: Duration,
    ) -> Result<Vec<PushResult>, QueueError> {
        let node = self.target.node();
        let deadline = node.now().saturating_add(timeout);
        let mut late_retries = 0;
        loop {
            let PushReply { results, refusal, usage } = self.commit(jobs).await?;
            self.usage = Some(usage);
            self.announce(usage);
            self.share_raised_capacity(usage).await;
            results.iter().for_each(|result| self.report_duplicate(*result));
            match refusal {
                _ if !results.is_empty() => return Ok(results),
                Some(Refusal::TooManyQueues) => return Err(QueueError::AllFull),
                Some(Refusal::ParentEnded) => return Err(QueueError::ParentEnded),
                Some(Refusal::TooManyChildren) => {
                    let reason =
                        format!("a job can push {MAX_CHILDREN} others. Split the work between several jobs");
                    return Err(QueueError::Invalid { reason });
                }
                Some(Refusal::Full) | None => late_retries += u32::from(node.now() >= deadline),
            }
            let weight = weight(&jobs[0].job.payload, &jobs[0].job.key);
            if late_retries > LATE_RETRIES || !self.wait_for_capacity(weight, deadline).await? {
                return Err(self.full_error(weight));
            }
        }
    }

    /// Returns whether the queue has space for a job of this weight by the deadline.
    async fn wait_for_capacity(&mut self, weight: u64, deadline: Duration) -> Result<bool, QueueError> {
        let node = self.target.node();
        let claimed_by = deadline.min(node.now() + CLAIM_TIME);
        let mut polling = POLLING;
        loop {
            self.has_waited |= node.now() >= claimed_by;
            if self.usage.is_some_and(|usage| self.capacity(usage).admits(usage.unfinished, weight)) {
                return Ok(true);
            }
            if node.now() >= deadline {
                return Ok(false);
            }
            node.sleep(polling.next_delay()).await;
            self.usage = Some(self.target.usage().await?);
        }
    }

    /// Returns how far this sender may fill the queue. If no worker runs its jobs, waiting would free
    /// nothing, so a bulk push may then use the whole capacity.
    fn capacity(&self, usage: Usage) -> Capacity {
        let capacity = usage.available(self.target.capacity);
        let is_draining = !self.has_waited || usage.running > u64::from(self.parent_in_queue().is_some());
        if self.mode != Mode::Single && is_draining { capacity.for_bulk() } else { capacity }
    }

    /// Returns the id of the parent, if it is a job of the queue that it pushes to.
    fn parent_in_queue(&self) -> Option<JobId> {
        self.parent.filter(|parent| parent.queue == self.target.queue).map(|parent| parent.id)
    }

    fn bounds(&self) -> Bounds {
        let Some(usage) = self.usage else {
            let Capacity { jobs, bytes } = self.target.capacity.unwrap_or_default();
            return Bounds { jobs, bytes, total_bytes: SHARED_BYTES, queues: QUEUES };
        };
        let capacity = self.capacity(usage);
        Bounds {
            jobs: capacity.jobs.saturating_add(usage.dead.jobs),
            bytes: capacity.bytes + usage.dead.bytes,
            total_bytes: u64::MAX,
            queues: QUEUES,
        }
    }

    fn full_error(&self, weight: u64) -> QueueError {
        let usage @ Usage { unfinished, dead, .. } = self.usage.unwrap_or_default();
        let admits = |capacity: Capacity| capacity.admits(unfinished, weight);
        if admits(usage.capacity(self.target.capacity)) && !admits(usage.available(self.target.capacity)) {
            return QueueError::AllFull;
        }
        QueueError::Full {
            queue: self.target.queue.clone(),
            jobs: unfinished.jobs + dead.jobs,
            dead: dead.jobs,
        }
    }

    async fn commit(&mut self, jobs: &[BatchJob]) -> Result<PushReply, QueueError> {
        if self.mode == Mode::Bulk {
            match self.push_all(jobs).await {
                // A parent gets the error instead. Without marks, its retry would push every job again.
                Err(QueueError::Store(StoreError::NotYet { .. })) if self.parent.is_none() => {
                    self.mode = Mode::BulkAsSingles;
                }
                reply => return reply,
            }
        }
        self.commit_one(&jobs[0]).await
    }

    /// Uses the command that every release knows, and a newer one only to resolve a conflict of keys.
    async fn commit_one(&self, job: &BatchJob) -> Result<PushReply, QueueError> {
        let reply = self.push(job.job.clone()).await?;
        let Some(PushResult::Duplicate { id, is_running, .. }) = reply.results.first().copied() else {
            return Ok(reply);
        };
        let is_running = is_running || self.parent_in_queue() == Some(id);
        if job.on_conflict.discards(is_running) {
            return Ok(reply);
        }
        match self.push_all(std::slice::from_ref(job)).await {
            Err(QueueError::Store(StoreError::NotYet { .. })) if is_running => {
                self.push_without_key(&job.job).await
            }
            Err(QueueError::Store(StoreError::NotYet { .. })) => self.replace_in_steps(&job.job, id).await,
            reply => reply,
        }
    }

    /// Replaces a waiting job with the commands that every release knows. A delayed copy of the new job is
    /// queued meanwhile, so that a failure between the steps cannot lose both jobs.
    async fn replace_in_steps(&self, job: &NewJob, waiting: JobId) -> Result<PushReply, QueueError> {
        let delete =
            |id: JobId| Operation::DeleteWaiting { queue: self.target.queue.clone(), jobs: id.into() };
        let copy = NewJob { key: String::new(), delay: job.delay + COPY_DELAY_MILLIS, ..job.clone() };
        let copied = self.push(copy).await?;
        let Some(copy) = copied.results.first().map(|result| result.id()) else { return Ok(copied) };
        let steps = async {
            self.target.apply(delete(waiting)).await?;
            let reply = self.push(job.clone()).await?;
            match reply.results.first() {
                Some(PushResult::Queued(_)) => self.target.apply(delete(copy)).await.map(|()| Some(reply)),
                _ => Ok(None),
            }
        };
        // Whatever has gone wrong, the copy does the work.
        Ok(steps.await.ok().flatten().unwrap_or(copied))
    }

    async fn push_without_key(&self, job: &NewJob) -> Result<PushReply, QueueError> {
        let text = "some instance runs an older release, so the successor of a running job is queued without its \
                    key, and the two can overlap. This ends with the upgrade";
        self.target.warn("upgrade", text);
        self.push(NewJob { key: String::new(), ..job.clone() }).await
    }

    async fn push(&self, job: NewJob) -> Result<PushReply, QueueError> {
        self.target
            .push(Operation::Push { queue: self.target.queue.clone(), job, bounds: self.bounds() })
            .await
    }

    async fn push_all(&self, jobs: &[BatchJob]) -> Result<PushReply, QueueError> {
        let parent = self.parent.map(|parent| (parent.queue.clone(), parent.id));
        let batch = Batch { jobs: jobs.to_vec(), bounds: self.bounds(), parent };
        self.target.push(Operation::PushAll { queue: self.target.queue.clone(), batch }).await
    }

    /// Stores a raised capacity shortly before the queue outgrows the one that other callers assume.
    async fn share_raised_capacity(&self, usage: Usage) {
        let assumed = usage.capacity(None);
        let capacity = assumed.at_least(usage.capacity(self.target.capacity));
        if capacity != assumed && assumed.for_bulk().is_exceeded_by(usage.unfinished) {
            // The jobs are queued in any case, and the next push retries this.
            _ = self.target.apply(Operation::Raise { queue: self.target.queue.clone(), capacity }).await;
        }
    }

    fn announce(&self, usage: Usage) {
        let Target { access, queue, capacity } = self.target;
        match access {
            Access::Local(store) => announce::remember(store.node(), queue, Content::Unfinished, *capacity),
            // Only a node with a replica reports its queues periodically.
            Access::Remote(store) => {
                Fill::new(queue, Content::Unfinished, *capacity, usage).report(store.cluster())
            }
        }
    }

    /// Counts a discarded job, and logs it if the existing job may not do its work.
    fn report_duplicate(&self, result: PushResult) {
        if !result.is_queued() {
            let text =
                "jobs that were discarded because of their key, or because their parent had pushed them";
            self.target.node().increment_counter("devts_job_duplicates_total", text, 1);
        }
        let PushResult::Duplicate { id, is_running, is_different } = result else { return };
        let risk = match (is_running, is_different) {
            (true, _) => "is already running, and may have read its input",
            (false, true) => "has different content",
            (false, false) => return,
        };
        let text = format_args!(
            "discarded a push in favour of job {id}, which has the same `dedup_key` but {risk}. If the latest \
             push must take effect, use `replace_key`"
        );
        self.target.warn("duplicate", text);
    }
}
