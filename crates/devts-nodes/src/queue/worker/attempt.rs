//! One attempt to run a job: the handler, raced against its timeout and the grace period of a stop.

use super::context::{Context, first};
use super::policy::undecodable;
use crate::panic::panic_message;
use crate::queue::machine::command::{Claimed, Outcome};
use crate::queue::report::JobId;
use bytes::Bytes;
use devts::DecodeError;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::future::pending;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// Describes the current attempt to a handler of [`Queue::workers_with`](crate::queue::Queue::workers_with).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempt {
    /// The id of the job. It is the same in every attempt, so it can serve as an idempotency key.
    pub id: JobId,
    /// One more than the number of attempts in which the handler has failed. A run that was interrupted by a
    /// crash or a stop is repeated with the same number.
    pub number: u32,
}

/// Decodes a job and runs the user's handler on it.
pub(crate) type Run = BoxFuture<'static, Result<devts::Result, DecodeError>>;
/// The user's handler, without its types.
pub(crate) type Handler = Box<dyn FnMut(Bytes, Attempt) -> Run + Send>;

/// A panic while the handler is cloned is moved into the attempt, so that it does not end the worker.
pub(super) fn prepare(handler: &mut Handler, job: &Claimed) -> Run {
    let attempt = Attempt { id: job.id, number: job.failures.saturating_add(1) };
    match catch_unwind(AssertUnwindSafe(|| handler(job.payload.clone(), attempt))) {
        Ok(run) => run,
        Err(panic) => Box::pin(async move { resume_unwind(panic) }),
    }
}

/// Runs the attempt to its end, and logs the outcome unless the job has completed.
pub(super) async fn run(context: &Context, job: &Claimed, run: Run) -> Outcome {
    // The whole race is covered, because user code also runs when the handler is dropped and when its error
    // is formatted.
    let outcome = match AssertUnwindSafe(race(context, job, run)).catch_unwind().await {
        Ok(outcome) => outcome,
        Err(panic) => context.policy.failed(job, format!("it panicked: {}", panic_message(&*panic))),
    };
    log(context, job.id, &outcome);
    outcome
}

async fn race(context: &Context, job: &Claimed, run: Run) -> Outcome {
    let policy = &context.policy;
    let work = async {
        match run.await {
            Ok(Ok(())) => Outcome::Completed,
            Ok(Err(error)) => {
                let causes: Vec<String> = error.chain().map(ToString::to_string).collect();
                policy.failed(job, causes.join(": "))
            }
            Err(error) => undecodable(job, &error.to_string()),
        }
    };
    let timeout = async {
        let Some(limit) = policy.timeout else { return pending().await };
        context.node().sleep(limit).await;
        policy.failed(job, format!("it exceeded its timeout of {limit:?}"))
    };
    let grace = async {
        context.draining().await;
        context.node().sleep(policy.grace).await;
        Outcome::Released
    };
    first(work, first(timeout, grace)).await
}

fn log(context: &Context, id: JobId, outcome: &Outcome) {
    match outcome {
        Outcome::Completed => {}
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
            let grace = context.policy.grace;
            let text = format_args!("job {id} outlasted the grace period of {grace:?}, and will run again");
            context.warn("interrupted", text);
        }
    }
}
