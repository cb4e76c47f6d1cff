//! Applies pushes: resolves their keys, checks their bounds and adds their jobs.

use super::Queues;
use super::command::{Batch, BatchJob, Bounds, OnConflict, PushReply, PushResult, Refusal};
use super::job::{Job, MAX_CHILDREN};
use super::jobs::Jobs;
use super::state::{QueueState, millis};
use crate::queue::header::content;
use crate::queue::report::JobId;
use devts_store::At;

/// What the jobs of a batch have in common.
#[derive(Clone, Copy)]
struct Destination<'a> {
    name: &'a str,
    bounds: Bounds,
    time: u64,
    /// The job that pushes, if it is in this queue.
    parent: Option<JobId>,
}

impl Queues {
    /// Adds the jobs in order, up to the first one that is refused.
    pub(super) fn push(&mut self, name: &str, Batch { jobs, bounds, parent }: Batch, at: &At) -> PushReply {
        let in_queue = parent.as_ref().filter(|(queue, _)| queue == name).map(|(_, id)| *id);
        let destination = Destination { name, bounds, time: millis(at.time()), parent: in_queue };
        let mut results = Vec::new();
        let mut has_used_index = false;
        let mut push_next = |job: BatchJob| {
            let remembered = parent.as_ref().zip(job.mark);
            if let Some((parent, mark)) = remembered
                && let Some(id) = self.earlier_child(parent, mark)?
            {
                results.push(PushResult::Repeated(id));
                return Ok(());
            }
            let id = JobId(at.index() + self.extra_ids + u64::from(has_used_index));
            let result = self.push_one(&destination, id, job)?;
            if result.is_queued() {
                self.extra_ids += u64::from(std::mem::replace(&mut has_used_index, true));
            }
            if let Some(((queue, id), mark)) = remembered {
                let add_child = |parent: &mut Job| parent.add_child(mark, result.id());
                self.queues.change(queue, |queue| queue.jobs.update(*id, add_child));
            }
            results.push(result);
            Ok(())
        };
        let refusal = jobs.into_iter().try_for_each(&mut push_next).err();
        PushReply { results, refusal, usage: self.usage(name) }
    }

    /// Returns the job that a parent has pushed with this mark, or `None` if it may push one now.
    fn earlier_child(&self, (queue, id): &(String, JobId), mark: u64) -> Result<Option<JobId>, Refusal> {
        let parent =
            self.queues.get(queue).and_then(|queue| queue.jobs.get(*id)).ok_or(Refusal::ParentEnded)?;
        match parent.child(mark) {
            None if parent.count_children() >= MAX_CHILDREN => Err(Refusal::TooManyChildren),
            child => Ok(child),
        }
    }

    fn push_one(
        &mut self,
        destination: &Destination<'_>,
        id: JobId,
        job: BatchJob,
    ) -> Result<PushResult, Refusal> {
        let Destination { name, bounds, time, parent } = *destination;
        let BatchJob { job: new, on_conflict, .. } = job;
        let empty = QueueState::default();
        let queue = self.queues.get(name).unwrap_or(&empty);
        let due = queue.now(time).saturating_add(new.delay);
        let mut job = Job::new(new.payload, new.key, time, due);
        let (running, replaced): (Vec<JobId>, Vec<JobId>) =
            queue.jobs.with_key(&job.key).partition(|id| queue.jobs.is_running(*id) || parent == Some(*id));
        let existing = replaced.first().map(|id| (*id, false)).or(running.first().map(|id| (*id, true)));
        if let Some((id, is_running)) = existing.filter(|(_, is_running)| on_conflict.discards(*is_running)) {
            return Ok(PushResult::Duplicate {
                id,
                is_running,
                is_different: differs(&queue.jobs, id, &job),
            });
        }
        // The waiting jobs that have this key are replaced, and so free their space.
        let freed: u64 = replaced.iter().filter_map(|id| queue.jobs.get(*id)).map(|job| job.weight()).sum();
        if queue.jobs.len() - replaced.len() as u64 >= bounds.jobs
            || queue.jobs.bytes() - freed + job.weight() > bounds.bytes
        {
            return Err(Refusal::Full);
        }
        if self.queues.bytes() - freed + job.weight() > bounds.total_bytes {
            return Err(Refusal::Full);
        }
        if !self.queues.try_add(name, bounds.queues) {
            return Err(Refusal::TooManyQueues);
        }
        self.queues.change(name, |QueueState { jobs, raised, .. }| {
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
        });
        Ok(PushResult::Queued(id))
    }
}

fn differs(jobs: &Jobs, id: JobId, new: &Job) -> bool {
    jobs.get(id).is_some_and(|existing| content(&existing.payload) != content(&new.payload))
}
