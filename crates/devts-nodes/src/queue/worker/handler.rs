//! Calls the user's handler on a claimed job, and turns the result into an outcome for the queue.

use super::context::Context;
use super::policy::{failed_permanently, undecodable};
use super::postpone::postpone;
use super::running::Watched;
use super::yielding::Evidence;
use crate::queue::idempotency::IdempotencyKey;
use crate::queue::machine::command::{ClaimedJob, Outcome};
use crate::queue::parent::Parent;
use crate::queue::report::JobId;
use bytes::Bytes;
use devts::errors::DecodeError;
use devts_store::__private::attempt::{self, AttemptResult, catch_panic};
use futures_util::future::BoxFuture;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// Describes the current attempt to a handler of [`Queue::workers_with`](crate::queue::Queue::workers_with).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempt {
    /// The id of the job. Ids repeat in every new store, so do not pass them to other systems.
    pub id: JobId,
    /// A globally unique key that is the same in every attempt of the job.
    pub idempotency_key: IdempotencyKey,
    /// One more than the number of attempts in which the handler has failed. A run that was interrupted by a
    /// crash or a stop, or that was [postponed](crate::queue::Retry::after), is repeated with the same
    /// number.
    pub number: u32,
}

/// Decodes a job and runs the user's handler on it.
pub(crate) type JobFuture = BoxFuture<'static, Result<devts::Result, DecodeError>>;
/// The user's handler, without its types.
pub(crate) type Handler = Box<dyn FnMut(Bytes, Attempt) -> JobFuture + Send>;

/// A panic while the handler is cloned is moved into the attempt, so that it does not end the worker.
pub(super) fn prepare(handler: &mut Handler, job: &ClaimedJob) -> JobFuture {
    let attempt = Attempt {
        id: job.id,
        idempotency_key: IdempotencyKey::derive(job.id, job.pushed, &job.payload),
        number: job.failures.saturating_add(1),
    };
    match catch_unwind(AssertUnwindSafe(|| handler(job.payload.clone(), attempt))) {
        Ok(future) => future,
        Err(panic) => Box::pin(async move { resume_unwind(panic) }),
    }
}

/// How an attempt has ended, for its job and for its worker.
pub(super) type Ending = (Outcome, Evidence);

pub(super) fn failure(context: &Context, job: &ClaimedJob, cause: String) -> Ending {
    (context.policy.failed(job, cause), evidence_of_failure(job))
}

fn evidence_of_failure(job: &ClaimedJob) -> Evidence {
    Evidence::Failure { is_first_attempt: job.failures == 0 && job.rejections == 0 }
}

/// Runs the attempt to its end, and logs the outcome unless the job has completed.
pub(super) async fn run(context: &Context, job: &ClaimedJob, parent: &Parent, future: JobFuture) -> Ending {
    // User code also runs when the handler is dropped and when its error is formatted. A panic there must not
    // end the task without an outcome either.
    let ending = catch_panic(ending_of(context, job, parent, future)).await;
    let (outcome, evidence) = ending.unwrap_or_else(|cause| failure(context, job, cause));
    log(context, job.id, &outcome);
    if outcome != Outcome::Completed {
        log_abandoned_calls(context);
    }
    (outcome, evidence)
}

async fn ending_of(context: &Context, job: &ClaimedJob, parent: &Parent, future: JobFuture) -> Ending {
    let watched = Watched::start(context, job.id);
    let limits = context.policy.limits;
    let result = attempt::run(context.node(), limits, context.draining(), watched.measure(future)).await;
    match result {
        Ok(AttemptResult::Completed) => {
            watched.completed();
            (Outcome::Completed, Evidence::Success)
        }
        Ok(AttemptResult::FailedPermanently(cause)) => (failed_permanently(cause), Evidence::Nothing),
        Ok(AttemptResult::Postponed(when, cause)) => {
            (postpone(context, job, parent, when, &cause).await, Evidence::Nothing)
        }
        Ok(AttemptResult::Failed(cause)) => failure(context, job, cause),
        Ok(AttemptResult::GraceExpired) => (Outcome::Released, Evidence::Nothing),
        Err(error) => (undecodable(job, &error.to_string()), evidence_of_failure(job)),
    }
}

fn log_abandoned_calls(context: &Context) {
    let jobs = context.threads.abandoned();
    let Some(oldest) = jobs.first() else { return };
    let text = format!(
        "{} calls of the handler have not returned although their attempts have ended, the oldest for job \
         {oldest}. A thread cannot be interrupted, so they count towards the concurrency until they return. If \
         they hang, restart this instance, and give the calls that they wait for a timeout",
        jobs.len()
    );
    context.warn("abandoned", text);
}

fn log(context: &Context, id: JobId, outcome: &Outcome) {
    match outcome {
        Outcome::Completed | Outcome::Postponed { .. } => {}
        Outcome::Failed { error, retry: None } | Outcome::Undecodable { error, retry: None } => {
            context.warn(
                "dead",
                format_args!("job {id} becomes a dead letter: {error}. See `devts queue dead`"),
            );
        }
        Outcome::Failed { error, .. } => {
            context.warn("failed", format_args!("job {id} failed and will be retried: {error}"));
        }
        Outcome::Undecodable { error, .. } => {
            context.warn("undecodable", format_args!("job {id} is left for another binary, because {error}"));
        }
        Outcome::Released => {
            let grace = context.policy.limits.grace;
            let text = format_args!("job {id} outlasted the grace period of {grace:?}, and will run again");
            context.warn("interrupted", text);
        }
    }
}
