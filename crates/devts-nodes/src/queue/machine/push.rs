//! Applies pushes: resolves their keys, checks their bounds and adds their jobs.

use super::Queues;
use super::command::{Batch, BatchJob, Bounds, OnConflict, PushReply, PushResult, Refusal};
use super::jobs::{Children, Job, Jobs, State};
use super::state::{QueueState, millis};
use crate::queue::header::content;
use crate::queue::report::JobId;
use crate::store::At;

impl Queues {
    /// Adds the jobs in order, up to the first one that is refused.
    pub(super) fn push(&mut self, name: &str, Batch { jobs, bounds, parent }: Batch, at: &At) -> PushReply {
        let mut results = Vec::new();
        let mut has_used_index = false;
        let mut push_next = |job: BatchJob| {
            let remembered = parent.as_ref().zip(job.mark);
            if let Some(((queue, id), mark)) = remembered
                && let Some(id) = self.children(queue, *id).ok_or(Refusal::ParentEnded)?.get(&mark)
            {
                results.push(PushResult::Repeated(*id));
                return Ok(());
            }
            let id = JobId(at.index() + self.extra_ids + u64::from(has_used_index));
            let result = self.push_one(name, id, job, bounds, millis(at.time()))?;
            if result.is_queued() {
                self.extra_ids += u64::from(std::mem::replace(&mut has_used_index, true));
            }
            if let Some(((queue, id), mark)) = remembered
                && let Some(children) = self.children(queue, *id)
            {
                children.insert(mark, result.id());
            }
            results.push(result);
            Ok(())
        };
        let refusal = jobs.into_iter().try_for_each(&mut push_next).err();
        PushReply { results, refusal, usage: self.usage(name) }
    }

    fn children(&mut self, queue: &str, id: JobId) -> Option<&mut Children> {
        self.queues.get_mut(queue)?.jobs.children_mut(id)
    }

    fn push_one(
        &mut self,
        name: &str,
        id: JobId,
        BatchJob { job: new, on_conflict, .. }: BatchJob,
        bounds: Bounds,
        time: u64,
    ) -> Result<PushResult, Refusal> {
        let empty = QueueState::default();
        let queue = self.queues.get(name).unwrap_or(&empty);
        let due = queue.now(time).saturating_add(new.delay);
        let mut job = Job::new(new.payload, new.key, time, due);
        if let Some(duplicate) = duplicate_of(&job, &queue.jobs, on_conflict) {
            return Ok(duplicate);
        }
        // The waiting jobs that still have this key are replaced, and so free their space.
        let (running, replaced): (Vec<JobId>, Vec<JobId>) =
            queue.jobs.with_key(&job.key).partition(|id| queue.jobs.is_running(*id));
        let freed: u64 = replaced.iter().filter_map(|id| queue.jobs.get(*id)).map(Job::weight).sum();
        if queue.jobs.len() - replaced.len() as u64 >= bounds.jobs
            || queue.jobs.bytes() - freed + job.weight() > bounds.bytes
        {
            return Err(Refusal::Full);
        }
        let total: u64 = self.queues.values().map(|queue| queue.jobs.bytes()).sum();
        if total - freed + job.weight() > bounds.total_bytes {
            return Err(Refusal::Full);
        }
        if !self.make_space_for(name, bounds.queues) {
            return Err(Refusal::TooManyQueues);
        }
        let QueueState { jobs, raised, .. } = self.queues.entry(name.into()).or_default();
        if jobs.len() == 0 {
            *raised = None;
        }
        for predecessor in &running {
            jobs.update(*predecessor, |job| {
                job.is_exclusive = true;
                job.is_replaced |= on_conflict == OnConflict::Replace;
            });
        }
        replaced.iter().for_each(|id| _ = jobs.remove(*id));
        job.is_exclusive = !running.is_empty();
        jobs.insert(id, job);
        Ok(PushResult::Queued(id))
    }

    /// Returns whether a queue with this name exists or can be added. Empty queues are kept for their
    /// counters, until their places are needed.
    fn make_space_for(&mut self, name: &str, max_queues: u64) -> bool {
        if self.queues.contains_key(name) {
            return true;
        }
        if self.queues.len() as u64 >= max_queues {
            self.queues.retain(|_, queue| queue.jobs.len() > 0);
        }
        (self.queues.len() as u64) < max_queues
    }
}

/// Returns the result for a job that is discarded in favour of another one with its key.
fn duplicate_of(new: &Job, jobs: &Jobs, on_conflict: OnConflict) -> Option<PushResult> {
    let id = jobs.with_key(&new.key).min_by_key(|id| jobs.is_running(*id))?;
    let existing = jobs.get(id)?;
    let is_running = matches!(existing.state, State::Running { .. });
    let is_discarded = match on_conflict {
        OnConflict::Discard => true,
        OnConflict::DiscardIfWaiting => !is_running,
        OnConflict::Replace => false,
    };
    let is_different = content(&existing.payload) != content(&new.payload);
    is_discarded.then_some(PushResult::Duplicate { id, is_running, is_different })
}
