//! One attempt to run a user's job, for both cron schedules and job queues.
//!
//! An attempt delays a stop of its node from before it starts until its outcome is committed. The voters that
//! are needed for that commit stay up for as long, in `server/life_cycle/shutdown/standby.rs`.
//!
//! This module uses only the public API of `devts`.

pub mod retry;
pub mod watch;

use crate::support::panic::panic_message;
use devts::Cluster;
use devts::operations::StopGuard;
use futures_util::FutureExt;
use futures_util::future::select;
use retry::{Decision, When};
use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::time::Duration;

/// Together with committing the outcomes and stopping the nodes, this fits into Kubernetes' default grace
/// period of 30 s.
pub(crate) const DEFAULT_GRACE: Duration = Duration::from_secs(20);
/// How long a stopping node waits, beyond the grace period, for outcomes to be committed.
pub const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// The settings of a job are clamped to this value, so that arithmetic on them cannot overflow.
pub const MAX_DURATION: Duration = Duration::from_hours(365 * 24);

/// How long an attempt may take.
#[derive(Clone, Copy, Debug)]
pub struct TimeLimits {
    /// Counts from the start of the attempt.
    pub timeout: Option<Duration>,
    /// Counts from the stop signal.
    pub grace: Duration,
}

impl Default for TimeLimits {
    fn default() -> TimeLimits {
        TimeLimits { timeout: None, grace: DEFAULT_GRACE }
    }
}

impl TimeLimits {
    /// Returns the guard that keeps the node and its quorum up until an attempt's outcome is committed, or
    /// `None` if the node is draining and must not start another attempt.
    pub fn delay_stop(self, node: &Cluster) -> Option<StopGuard> {
        node.start_work(self.grace + COMMIT_TIMEOUT)
    }
}

/// How an attempt ended.
pub enum AttemptResult {
    Completed,
    /// The job returned an error, panicked or timed out. Contains the cause.
    Failed(String),
    /// The job returned `Retry::never`. Contains the cause.
    FailedPermanently(String),
    /// The job asked to run again later. Contains its error, for callers that cannot grant that.
    Postponed(When, String),
    GraceExpired,
}

/// Runs `job` until it completes, its timeout expires, or the grace period after `draining` expires. A job
/// that completes in the same instant as one of the timers counts as completed.
///
/// `job` returns the result of the user's code, or an `E` if it could not start that code.
pub async fn run<E>(
    node: &Cluster,
    limits: TimeLimits,
    draining: impl Future<Output = ()>,
    job: impl Future<Output = Result<devts::Result, E>>,
) -> Result<AttemptResult, E> {
    let job = async {
        match catch_panic(job).await {
            Ok(Ok(Ok(()))) => Ok(AttemptResult::Completed),
            Ok(Ok(Err(error))) => Ok(classify(&error)),
            Ok(Err(not_started)) => Err(not_started),
            Err(cause) => Ok(AttemptResult::Failed(cause)),
        }
    };
    let timeout = async {
        let Some(limit) = limits.timeout else { return pending().await };
        node.sleep(limit).await;
        AttemptResult::Failed(format!("it exceeded its timeout of {limit:?}"))
    };
    let grace = async {
        draining.await;
        node.sleep(limits.grace).await;
        AttemptResult::GraceExpired
    };
    first(job, first(timeout, grace).map(Ok)).await
}

/// Awaits a future, and turns a panic into the cause of a failed attempt.
pub async fn catch_panic<T>(future: impl Future<Output = T>) -> Result<T, String> {
    let result = AssertUnwindSafe(future).catch_unwind().await;
    result.map_err(|panic| format!("it panicked: {}", panic_message(&*panic)))
}

/// Formats an error with all of its sources, and follows the outermost `Retry` among them.
fn classify(error: &devts::Error) -> AttemptResult {
    let cause = error.chain().map(ToString::to_string).collect::<Vec<_>>().join(": ");
    match error.chain().find_map(|source| source.downcast_ref::<Decision>()) {
        None => AttemptResult::Failed(cause),
        Some(Decision::Never(_)) => AttemptResult::FailedPermanently(cause),
        Some(Decision::Later(when)) => AttemptResult::Postponed(*when, cause),
    }
}

/// Returns the output of whichever future completes first. `preferred` wins a tie.
pub async fn first<T>(preferred: impl Future<Output = T>, other: impl Future<Output = T>) -> T {
    select(pin!(preferred), pin!(other)).await.factor_first().0
}
