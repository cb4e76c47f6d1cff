//! `Sender`: commits jobs within the capacity of their queue, and waits for capacity if it may.
//!
//! The state machine checks only the [`Bounds`] that a command carries, and counts dead letters towards them.
//! The sender computes those bounds from the queue's usage, which every reply contains. Without a usage it
//! sends strict bounds, so a push takes a second command only if the queue is large.

use super::reserve::{bulk_capacity, common_lane};
use super::target::{Access, Target};
use crate::queue::announce::{self, Fill};
use crate::queue::capacity::{Capacity, Content, Usage};
use crate::queue::error::QueueError;
use crate::queue::header::content;
use crate::queue::limits::{QUEUES, SHARED_BYTES};
use crate::queue::machine::command::{
    Batch, BatchJob, Bounds, OnConflict, Operation, PushReply, PushResult, Refusal,
};
use crate::queue::machine::job::{MAX_CHILDREN, weight};
use crate::queue::parent::Parent;
use crate::queue::report::JobId;
use devts::toolkit::Backoff;
use std::time::Duration;

const POLLING: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
/// How long idle workers may take to claim a job.
const CLAIM_TIME: Duration = Duration::from_secs(1);
/// How often a push is repeated after its deadline, while it is refused although the queue seems to have
/// space.
const LATE_RETRIES: u32 = 3;

/// The kind of push. A bulk push leaves part of the capacity to single pushes.
#[derive(PartialEq, Eq)]
pub(super) enum Mode {
    Single,
    Bulk,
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
        // A remote push always queries first. If the store is unreachable, the caller then knows that the job
        // was not queued, which a failed command would leave open.
        let usage = match (&target.access, &mode) {
            (Access::Local(_), Mode::Single) => None,
            _ => Some(target.usage(None).await?),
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
            let was_strict = self.usage.replace(usage).is_none();
            self.announce(usage);
            self.share_raised_capacity(usage).await;
            for (job, result) in jobs.iter().zip(&results) {
                self.report_duplicate(job, *result).await;
            }
            match refusal {
                _ if !results.is_empty() => return Ok(results),
                Some(Refusal::TooManyQueues) => return Err(QueueError::AllFull),
                Some(Refusal::ParentEnded) => return Err(QueueError::ParentEnded),
                Some(Refusal::TooManyChildren) => {
                    let reason =
                        format!("a job can push {MAX_CHILDREN} others. Split the work between several jobs");
                    return Err(QueueError::Invalid { reason });
                }
                // Only the state machine knows whether the job replaces another, and so needs no space.
                Some(Refusal::Full) if was_strict && jobs[0].on_conflict == OnConflict::Replace => continue,
                Some(Refusal::Full) | None => late_retries += u32::from(node.now() >= deadline),
            }
            let weight = weight(&jobs[0].job.payload, &jobs[0].job.key);
            if late_retries > LATE_RETRIES || !self.wait_for_capacity(jobs, weight, deadline).await? {
                return Err(self.full_error(weight));
            }
        }
    }

    /// Returns whether the queue has space for the first job, which has this weight, by the deadline.
    async fn wait_for_capacity(
        &mut self,
        jobs: &[BatchJob],
        weight: u64,
        deadline: Duration,
    ) -> Result<bool, QueueError> {
        let node = self.target.node();
        let claimed_by = deadline.min(node.now() + CLAIM_TIME);
        let mut polling = POLLING;
        let lane = common_lane(jobs);
        loop {
            self.has_waited |= node.now() >= claimed_by;
            if self.usage.is_some_and(|usage| self.capacity(usage, &jobs[0]).admits(usage.unfinished, weight))
            {
                return Ok(true);
            }
            if node.now() >= deadline {
                return Ok(false);
            }
            node.sleep(polling.next_delay()).await;
            self.usage = Some(self.target.usage(lane).await?);
        }
    }

    /// Returns how far this sender may fill the queue, starting with the job `next`.
    fn capacity(&self, usage: Usage, next: &BatchJob) -> Capacity {
        let capacity = usage.available(self.target.capacity);
        let is_draining = !self.has_waited || usage.running > u64::from(self.is_parent_in_queue());
        match (&self.mode, next.on_conflict) {
            (Mode::Bulk, _) => bulk_capacity(capacity, usage, is_draining, next),
            // A queue that is beyond its capacity still accepts a push that does not make it grow.
            (Mode::Single, OnConflict::Replace) => {
                capacity.at_least(Capacity { jobs: usage.unfinished.jobs, bytes: usage.unfinished.bytes })
            }
            (Mode::Single, _) => capacity,
        }
    }

    /// Returns whether the parent is a job of the queue that it pushes to.
    fn is_parent_in_queue(&self) -> bool {
        self.parent.is_some_and(|parent| parent.queue == self.target.queue)
    }

    fn bounds(&self, next: &BatchJob) -> Bounds {
        let Some(usage) = self.usage else {
            let Capacity { jobs, bytes } = self.target.capacity.unwrap_or_default();
            return Bounds { jobs, bytes, total_bytes: SHARED_BYTES, queues: QUEUES };
        };
        let capacity = self.capacity(usage, next);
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

    async fn commit(&self, jobs: &[BatchJob]) -> Result<PushReply, QueueError> {
        let parent = self.parent.map(|parent| (parent.queue.clone(), parent.id));
        let batch = Batch { jobs: jobs.to_vec(), bounds: self.bounds(&jobs[0]), parent };
        self.target.push(batch).await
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
        let Target { access, queue, capacity, .. } = self.target;
        match access {
            Access::Local(store) => announce::remember(store.node(), queue, Content::Unfinished, *capacity),
            // Only a node with a replica reports its queues periodically.
            Access::Remote(store) => {
                Fill::new(queue, Content::Unfinished, *capacity, usage).report(store.cluster())
            }
        }
    }

    /// Counts a discarded job, and logs it if the existing job may not do its work.
    async fn report_duplicate(&self, job: &BatchJob, result: PushResult) {
        if !result.is_queued() {
            let text =
                "jobs that were discarded because of their key, or because their parent had pushed them";
            self.target.node().increment_counter("devts_job_duplicates_total", text, 1);
        }
        let PushResult::Duplicate { id, is_running, is_different } = result else { return };
        let risk = match (is_running, is_different) {
            (true, _) => Some("is already running, and may have read its input"),
            (false, true) => self.describe_difference(job, id).await,
            (false, false) => None,
        };
        let Some(risk) = risk else { return };
        let text = format_args!(
            "discarded a push in favour of job {id}, which has the same `dedup_key` but {risk}. If the latest \
             push must take effect, use `replace_key`"
        );
        self.target.warn("duplicate", text);
    }

    /// Compares two jobs whose bytes differ. Returns `None` if only the order of a map or a set does.
    async fn describe_difference(&self, discarded: &BatchJob, existing: JobId) -> Option<&'static str> {
        const DIFFERENT: &str = "has different content";
        let Target { access, queue, fingerprint, .. } = self.target;
        let Some(discarded) = fingerprint(&content(&discarded.job.payload)) else { return Some(DIFFERENT) };
        let queue = queue.clone();
        if let Access::Local(store) = access
            && let Ok(Some(existing)) =
                store.read_local(move |queues| queues.content_of(&queue, existing)).await
        {
            return (fingerprint(&existing) != Some(discarded)).then_some(DIFFERENT);
        }
        Some("has different content, or the same content in another order")
    }
}
