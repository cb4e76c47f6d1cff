//! Ends the [round](crate::queue::machine::round) of a job that is about to be postponed.
//!
//! The only command that adds marks is the push of a job. So the worker pushes a placeholder job with the
//! marks that end a round, and deletes it at once.

use super::context::Context;
use crate::queue::machine::command::{
    Batch, BatchJob, Bounds, ClaimedJob, Command, NewJob, OnConflict, Operation, Outcome, Refusal, Response,
};
use crate::queue::machine::job::{MANY_CHILDREN, MAX_CHILDREN};
use crate::queue::parent::Parent;
use crate::queue::report::JobId;
use bytes::Bytes;
use devts_store::__private::attempt::{COMMIT_TIMEOUT, first};
use devts_store::StoreError;
use std::time::Duration;

/// This is not valid CBOR, so no handler of any release receives it.
const PLACEHOLDER: &[u8] = b"\xff";
/// The key makes one job carry all marks, and leaves at most one placeholder waiting in a queue.
const PLACEHOLDER_KEY: &str = "\0end of round";
/// In milliseconds. If its worker crashes before deleting a placeholder, another one claims and discards it.
const PLACEHOLDER_DELAY: u64 = 60_000;
const UNBOUNDED: Bounds = Bounds { jobs: u64::MAX, bytes: u64::MAX, total_bytes: u64::MAX, queues: u64::MAX };
/// The delay after a call to the store has failed.
const RETRY: Duration = Duration::from_millis(250);

pub(super) fn is_placeholder(job: &ClaimedJob) -> bool {
    job.payload == PLACEHOLDER
}

/// Ends the job's round, so that its next run pushes all children again.
///
/// If the round cannot be ended, postponing the job would make its next run skip the children. The error is
/// the outcome to report instead.
pub(super) async fn end_round(context: &Context, job: &ClaimedJob, parent: &Parent) -> Result<(), Outcome> {
    if parent.has_unfinished_push() {
        // A fan-out that waits for capacity in this way would never finish if each run started over.
        let text = format_args!(
            "job {} was postponed before its `push_all` had finished, so its next run resumes, and skips the \
             jobs that it has already pushed",
            job.id
        );
        context.warn("resumes", text);
        return Ok(());
    }
    let queue = context.queue.clone();
    let ClaimedJob { id, round, .. } = *job;
    let end = context.store.read_local(move |queues| queues.round_end(&queue, id, round)).await;
    let Some(end) = end.map_err(|_| Outcome::Released)? else { return Ok(()) };
    if end.children >= MANY_CHILDREN {
        parent.warn_about_children(context.node());
    }
    // Like the report of an outcome, this waits for a quorum unless that would hold up a stop.
    let abandon = async {
        context.stop_requested().await;
        context.node().sleep(COMMIT_TIMEOUT).await;
        Err(Outcome::Released)
    };
    first(add_marks(context, job, &end.marks), abandon).await
}

async fn add_marks(context: &Context, job: &ClaimedJob, marks: &[u64]) -> Result<(), Outcome> {
    let fail = |cause: String| context.policy.failed(job, format!("it cannot be postponed: {cause}"));
    let queue = &context.queue;
    let jobs = marks.iter().copied().map(placeholder).collect();
    let batch = Batch { jobs, bounds: UNBOUNDED, parent: Some((queue.clone(), job.id)) };
    let push = Operation::PushAll { queue: queue.clone(), batch };
    let reply = loop {
        // The marks make the push idempotent.
        match context.store.apply(Command(push.clone())).await {
            Ok(reply) => break reply,
            Err(error @ StoreError::Full) => return Err(fail(error.to_string())),
            Err(_) => context.node().sleep(RETRY).await,
        }
    };
    let Response::Pushed(reply) = reply.0 else { unreachable!("not a response to a push") };
    if let Some(placeholder) = reply.results.first() {
        delete_placeholder(context, placeholder.id()).await;
    }
    match reply.refusal {
        Some(Refusal::TooManyChildren) if reply.results.is_empty() => {
            Err(fail(format!("it has pushed {MAX_CHILDREN} jobs. Split the work between several jobs")))
        }
        // The first mark is enough to end the round, and a job that has ended needs none.
        _ => Ok(()),
    }
}

async fn delete_placeholder(context: &Context, id: JobId) {
    let delete = Operation::DeleteWaiting { queue: context.queue.clone(), jobs: id.into() };
    if let Err(error) = context.store.apply(Command(delete)).await {
        let text = format_args!(
            "cannot delete the placeholder job {id}, which a worker will discard after {} s: {error}",
            PLACEHOLDER_DELAY / 1000
        );
        context.warn("placeholder", text);
    }
}

fn placeholder(mark: u64) -> BatchJob {
    let payload = Bytes::from_static(PLACEHOLDER);
    let job = NewJob { payload, key: PLACEHOLDER_KEY.into(), delay: PLACEHOLDER_DELAY };
    BatchJob { job, on_conflict: OnConflict::Discard, mark: Some(mark) }
}
